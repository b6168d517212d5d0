"""Reads manifest files with Berth's shared reader, and fails on the first error."""

import gzip
import zlib
from collections.abc import Iterator
from contextlib import ExitStack
from io import BufferedIOBase
from pathlib import Path
from tempfile import SpooledTemporaryFile
from typing import IO, BinaryIO, Final

from berth.manifests.documents import Document, documents
from berth.manifests.faults import Fault, shown
from berth.manifests.files import read

MAX_BYTES: Final = 2 * 2**30
"""The largest file or stream, also after decompression. 150,000 Pods take about half of it as JSON."""
_PIECE: Final = 2**22
_GZIP: Final = b"\x1f\x8b"


class ManifestError(Exception):
    """The manifests are invalid. The message is one sentence that names the file, object and field, if known."""


def read_documents(source: str, stdin: BinaryIO) -> Iterator[Document]:
    """Yield the documents of a file, of stdin (`-`), or of all YAML and JSON files below a folder in path order.

    It skips empty documents, and hidden files inside a folder. Raises ManifestError for the first error.
    """
    name = "stdin" if source == "-" else source
    try:
        if source != "-" and Path(source).is_dir():
            found = read(source, None)
        else:
            found = documents(name, _content(source, stdin), json_only=source.lower().endswith(".json"))
        for each in found:
            if isinstance(each, Fault):
                raise ManifestError(str(each))
            yield each
    except (OSError, ValueError, EOFError, zlib.error) as error:
        raise ManifestError(f"{shown(name)}: {getattr(error, 'strerror', None) or error}") from None
    except MemoryError:
        raise ManifestError(f"{shown(name)}: is too large for the available memory") from None


def _content(source: str, stdin: BinaryIO) -> bytes:
    """Read a file or stdin, and decompress gzip. Large input waits on disk, so refusing it takes no memory."""
    with ExitStack() as stack:

        def spooled(stream: IO[bytes] | BufferedIOBase) -> IO[bytes]:
            spool = stack.enter_context(SpooledTemporaryFile(_PIECE))
            while piece := stream.read(_PIECE):
                if spool.tell() + len(piece) > MAX_BYTES:
                    raise ValueError(f"is larger than the limit of {MAX_BYTES >> 30} GiB")
                spool.write(piece)
            spool.seek(0)
            return spool

        file = spooled(stdin if source == "-" else stack.enter_context(Path(source).open("rb")))
        is_compressed = file.read(len(_GZIP)) == _GZIP
        file.seek(0)
        return (spooled(stack.enter_context(gzip.GzipFile(fileobj=file, mode="rb"))) if is_compressed else file).read()
