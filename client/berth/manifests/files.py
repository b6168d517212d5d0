"""Reads the documents of a source that is named on a command line. `sources` has the bytes, and `documents` parses."""

from collections.abc import Iterator
from typing import BinaryIO, Final

from berth.manifests.documents import Document, documents
from berth.manifests.faults import Fault
from berth.manifests.sources import files

MANIFEST_LIMIT: Final = 64 * 2**20
"""The most bytes in one source of manifests to place."""


def read(
    source: str, stdin: BinaryIO | None, *, recursive: bool = True, limit: int | None = None
) -> Iterator[Document | Fault]:
    """Yield the documents of a source, and a Fault for each unreadable file or document. See `sources.files`."""
    for file in files(source, stdin, recursive=recursive, limit=limit):
        if isinstance(file, Fault):
            yield file
        else:
            yield from documents(file.name, file.data, json_only=file.is_json)
