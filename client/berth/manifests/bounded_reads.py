"""Loads or copies a stream, and refuses endless input or a zip bomb without holding it in memory.

Each function reads against a `Budget`, the size limit that all files of a source share. The parameter `packed` is the
file from which the stream is being decompressed. Its position shows how many compressed bytes were read, and so how far
the content has expanded. For a plain file, `packed` is that file itself.
"""

from collections.abc import Iterator
from contextlib import ExitStack
from tempfile import SpooledTemporaryFile
from typing import IO, Final

from berth.manifests.file_formats import FileFormat, format_of_bytes
from berth.manifests.limits import PIECE, Budget, TooLargeError

_MAX_BYTES_WITHOUT_NAME: Final = 64 * 2**20
"""The longest text without the word `name`, which every object contains. etcd limits an object to 1.5 MiB."""
_NAME_WORDS: Final = (b"name", "name".encode("utf-16-le"))


def load_content(file: IO[bytes], budget: Budget, packed: IO[bytes]) -> bytes:
    """Return a file's content. A first pass only measures it, so that too large a file is never held in memory."""
    size = sum(len(piece) for piece in _checked_pieces(file, budget, packed))
    budget.spend(size)

    file.seek(0)
    return file.read(size)


def seekable_copy(stream: IO[bytes], budget: Budget, packed: IO[bytes] | None = None) -> IO[bytes]:
    """Return a copy of a stream that can be read only once. Large input waits on disk. The caller closes the copy."""
    with ExitStack() as close_on_error:
        copy = close_on_error.enter_context(SpooledTemporaryFile(max_size=8 * PIECE))
        for piece in _checked_pieces(stream, budget, packed):
            copy.write(piece)
        copy.seek(0)

        close_on_error.pop_all()
        return copy


def _checked_pieces(stream: IO[bytes], budget: Budget, packed: IO[bytes] | None) -> Iterator[bytes]:
    """Yield a stream in pieces. Text without Kubernetes objects is refused long before it reaches the size limit."""
    is_text = True
    bytes_without_name = 0
    for index, piece in enumerate(budget.pieces(stream, packed)):
        if index == 0:
            is_text = format_of_bytes(piece) is FileFormat.PLAIN

        if is_text and not any(word in piece for word in _NAME_WORDS):
            bytes_without_name += len(piece)
        else:
            bytes_without_name = 0
        if bytes_without_name > _MAX_BYTES_WITHOUT_NAME:
            limit = _MAX_BYTES_WITHOUT_NAME // 2**20
            raise TooLargeError(f"has no Kubernetes object in more than {limit} MiB; check that it is the right file")
        yield piece
