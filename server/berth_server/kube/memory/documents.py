"""Files to documents, by the reader that all of Berth has; a cluster is read whole or not at all."""

from collections.abc import Iterator
from typing import BinaryIO

from berth.manifests.documents import Document
from berth.manifests.faults import Fault
from berth.manifests.files import read


class ManifestError(Exception):
    """The input is not a cluster. The message is one sentence that names file, object and field, if there are any."""


def read_documents(source: str, stdin: BinaryIO) -> Iterator[Document]:
    """Yield the documents of a file, of all *.yaml *.yml *.json below a folder in order of path, or of stdin (`-`).

    Empty documents are left out, and so is what is hidden in a folder. Raises ManifestError for the first fault.
    """
    for each in read(source, stdin):
        if isinstance(each, Fault):
            raise ManifestError(str(each))
        yield each
