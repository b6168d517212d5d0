"""Reads manifest files with Berth's shared reader, and fails on the first error."""

from collections.abc import Iterator
from typing import BinaryIO

from berth.manifests.documents import Document
from berth.manifests.faults import Fault
from berth.manifests.files import read


class ManifestError(Exception):
    """The manifests are invalid. The message is one sentence that names the file, object and field, if known."""


def read_documents(source: str, stdin: BinaryIO) -> Iterator[Document]:
    """Yield the documents of a file, of stdin (`-`), or of all YAML and JSON files below a folder in path order.

    It skips empty documents, and hidden files inside a folder. Raises ManifestError for the first error.
    """
    for each in read(source, stdin):
        if isinstance(each, Fault):
            raise ManifestError(str(each))
        yield each
