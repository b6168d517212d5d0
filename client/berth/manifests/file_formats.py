"""Recognizes archives and compressed files by their first bytes, because a name may be wrong, and a pipe has none."""

from enum import StrEnum
from typing import IO, Final


class FileFormat(StrEnum):
    """How the content of a file is packed."""

    PLAIN = "plain"
    GZIP = "gzip"
    ZIP = "zip"
    TAR = "tar"
    BZIP2 = "bzip2"
    XZ = "xz"
    ZSTD = "zstd"


UNSUPPORTED_FORMATS: Final = (FileFormat.BZIP2, FileFormat.XZ, FileFormat.ZSTD)
"""These formats are recognized only to give a clear error."""

_HEAD_SIZE: Final = 512
"""The bytes at the start of a file that show its format."""
_FORMAT_BY_FIRST_BYTES: Final = {
    b"\x1f\x8b": FileFormat.GZIP,
    b"PK\x03\x04": FileFormat.ZIP,
    b"BZh9": FileFormat.BZIP2,
    b"\xfd7zXZ": FileFormat.XZ,
    b"\x28\xb5\x2f\xfd": FileFormat.ZSTD,
}
_TAR_MAGIC: Final = slice(257, 263)
"""Where the header of a tar archive has the word `ustar`."""


def format_of_file(file: IO[bytes]) -> FileFormat:
    """Return the format of a seekable file that is at its start, and rewind the file."""
    head = file.read(_HEAD_SIZE)
    file.seek(0)
    return format_of_bytes(head)


def format_of_bytes(head: bytes) -> FileFormat:
    """Return the format of a file that starts with `head`."""
    for first_bytes, file_format in _FORMAT_BY_FIRST_BYTES.items():
        if head.startswith(first_bytes):
            return file_format
    return FileFormat.TAR if _is_tar_header(head) else FileFormat.PLAIN


def _is_tar_header(head: bytes) -> bool:
    if head[_TAR_MAGIC] not in (b"ustar\0", b"ustar "):
        return False
    # Text may have that word there by chance, but only a real header has NUL bytes before it.
    return b"\0" in head[: _TAR_MAGIC.start]
