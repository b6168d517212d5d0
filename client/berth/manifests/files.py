"""Reads the documents of a source that is named on a command line. `sources` has the bytes, and `documents` parses."""

from collections.abc import Iterator
from typing import BinaryIO

from berth.manifests.documents import Document, documents
from berth.manifests.faults import Fault
from berth.manifests.sources import files
from berth.manifests.yaml_values import AliasBudget


def read(
    source: str, stdin: BinaryIO | None, *, recursive: bool = True, limit: int | None = None, stdin_name: str = "stdin"
) -> Iterator[Document | Fault]:
    """Yield the documents of a source, and a Fault for each unreadable file or document. See `sources.files`."""
    aliases = AliasBudget()
    for file in files(source, stdin, recursive=recursive, limit=limit, stdin_name=stdin_name):
        if isinstance(file, Fault):
            yield file
        else:
            yield from documents(file.name, file.data, json_only=file.is_json, aliases=aliases)
