"""Opens archives and compressed files safely, for `sources`.

An archive may be damaged or hostile. `sources` limits the content of the members that it reads, but the standard
library can use up memory or time before it returns any content. This module guards against that:

- Huge headers, such as a file name of gigabytes. The library gets the archive wrapped in a `_LimitedReader`.
- A single read that unpacks to far more than was asked for, as with bzip2 in a zip archive. The same wrapper then
  returns only a few compressed bytes at a time.
- Very many empty entries, and large tar members that are skipped but must still be decompressed.
- Tar headers that lead back to an earlier entry, and a truncated tar archive that seems complete.
"""

import gzip
import io
import tarfile
import zipfile
from collections.abc import Callable, Iterator
from enum import StrEnum
from functools import partial
from typing import IO, Final, cast

from berth.manifests.limits import Budget, TooLargeError

Member = tuple[str, Callable[[], IO[bytes]]]
"""The path of a file in an archive, and a function that opens it."""

_FIX: Final = "unpack it first"
_MAX_HEADER_BYTES: Final = 2**20
"""The most bytes in the headers of one tar entry, and in the headers and padding of a gzip file."""
_MAX_TAR_GLOBAL_FIELDS: Final = 100
"""The most global pax fields of a tar archive. tarfile copies them for each entry. `git archive` writes one."""
_MAX_ZIP_INDEX_BYTES: Final = 32 * 2**20
"""The most bytes in the index of a zip archive, which lists its entries. This is enough for about 250,000 entries."""
_MAX_UNSIZED_READ: Final = 2**17
"""What `read()` without a size returns at most. zipfile reads only its smaller end record and comment that way."""
_MANY_ENTRIES: Final = 50_000
_MIN_AVERAGE_BYTES: Final = 256
"""Empty entries take time but count towards no size limit, so many entries must have this many bytes on average."""
_MAX_READ_BY_ZIP_METHOD: Final = {zipfile.ZIP_STORED: None, zipfile.ZIP_DEFLATED: None, zipfile.ZIP_LZMA: 4096}
"""The most compressed bytes that one read may return, by compression method. None means no limit."""
_MAX_READ_OF_OTHER_METHODS: Final = 64
"""The limit of one read for any other compression method.

Except for deflate, zipfile decompresses all that it reads at once, and 40 bytes of bzip2 can hold 45 MB.
"""

_HEAD_SIZE: Final = 512
"""The bytes at the start of a file that show its format."""
_TAR_MAGIC: Final = slice(257, 263)
"""Where the header of a tar archive has the word `ustar`."""


class FileFormat(StrEnum):
    """How the content of a file is packed.

    The first bytes decide that, because a name may be wrong, and a pipe has none.
    """

    PLAIN = "plain"
    GZIP = "gzip"
    ZIP = "zip"
    TAR = "tar"
    BZIP2 = "bzip2"
    XZ = "xz"
    ZSTD = "zstd"


UNSUPPORTED_FORMATS: Final = (FileFormat.BZIP2, FileFormat.XZ, FileFormat.ZSTD)
"""These formats are recognized only to give a clear error."""
_FORMAT_BY_FIRST_BYTES: Final = {
    b"\x1f\x8b": FileFormat.GZIP,
    b"PK\x03\x04": FileFormat.ZIP,
    b"BZh9": FileFormat.BZIP2,
    b"\xfd7zXZ": FileFormat.XZ,
    b"\x28\xb5\x2f\xfd": FileFormat.ZSTD,
}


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


def gunzipped(file: IO[bytes]) -> IO[bytes]:
    """Return the content of a gzip file as a stream."""
    return cast("IO[bytes]", gzip.GzipFile(fileobj=_GzipInput(file, _MAX_HEADER_BYTES), mode="rb"))


def tar_members(file: IO[bytes], budget: Budget) -> Iterator[Member]:
    """Yield the files of a tar archive. Each must be read before the next one is taken."""
    limited = _LimitedReader(file, _MAX_HEADER_BYTES)
    totals = _TarTotals(budget)
    # tarfile reads the headers of the first entry on opening, and those of each further entry in `next`.
    with tarfile.open(fileobj=limited, mode="r:") as archive:
        extract = cast("Callable[..., IO[bytes]]", archive.extractfile)  # it returns None only for what is no file
        while entry := archive.next():
            archive.members.clear()  # type: ignore[attr-defined] # tarfile keeps every entry
            _refuse_hostile_header(archive, entry)
            totals.add(entry, header_bytes=limited.header_bytes)
            if entry.isfile():
                limited.start_content()
                yield entry.name, partial(extract, entry)
            limited.start_headers()
        _refuse_truncated_tar(archive, file)


class _TarTotals:
    """Adds up the entries of a tar archive that have been seen, and raises TooLargeError once they exceed a limit."""

    def __init__(self, budget: Budget) -> None:
        self._budget = budget
        self._entries = 0
        self._content_bytes = 0
        self._header_bytes = 0

    def add(self, entry: tarfile.TarInfo, header_bytes: int) -> None:
        self._entries += 1
        self._content_bytes += entry.size
        self._header_bytes += header_bytes

        _refuse_many_empty_entries(self._entries, self._content_bytes)
        self._budget.check_expansion(self._header_bytes)  # headers, too, can be a decompression bomb
        # Members that are skipped count here too, because they must be decompressed to reach the next one. The offset
        # includes the earlier members, so the budget must not add them again.
        end_of_entry = entry.offset_data + entry.size
        self._budget.check_size_alone(end_of_entry)


def _refuse_hostile_header(archive: tarfile.TarFile, entry: tarfile.TarInfo) -> None:
    # A negative size, or an offset that points back, would make tarfile read the same entries again.
    goes_back = entry.size < 0 or archive.offset < entry.offset_data
    if goes_back or len(archive.pax_headers) > _MAX_TAR_GLOBAL_FIELDS:
        raise tarfile.ReadError


def _refuse_truncated_tar(archive: tarfile.TarFile, file: IO[bytes]) -> None:
    """Raise EOFError unless the archive has really ended. tarfile takes a missing or damaged header for the end."""
    is_cut_short = file.tell() < archive.offset + tarfile.BLOCKSIZE
    if is_cut_short:
        raise EOFError
    next_block = file.read(tarfile.BLOCKSIZE)
    if next_block.strip(b"\0"):  # only zeros follow a real end
        raise EOFError


def zip_members(file: IO[bytes]) -> Iterator[Member]:
    """Yield the files of a zip archive. Each must be read before the next one is opened."""
    limited = _LimitedReader(file, _MAX_ZIP_INDEX_BYTES)
    with zipfile.ZipFile(limited) as archive:  # reads the list of entries
        limited.start_content()
        entries = archive.infolist()
        _refuse_many_empty_entries(len(entries), sum(entry.file_size for entry in entries))
        for entry in entries:
            is_folder = entry.filename.endswith("/")
            if not is_folder:
                yield entry.filename, partial(_open_zip_entry, archive, entry, limited)


def _open_zip_entry(archive: zipfile.ZipFile, entry: zipfile.ZipInfo, limited: "_LimitedReader") -> IO[bytes]:
    limited.max_read = None  # the entry's own header must be read whole
    try:
        member = archive.open(entry)
    except RuntimeError:
        raise ValueError(f"{entry.filename} is encrypted or in an unknown format; unpack the archive") from None
    limited.max_read = _MAX_READ_BY_ZIP_METHOD.get(entry.compress_type, _MAX_READ_OF_OTHER_METHODS)
    return member


def _refuse_many_empty_entries(entries: int, content_bytes: int) -> None:
    if entries > _MANY_ENTRIES and content_bytes < entries * _MIN_AVERAGE_BYTES:
        raise TooLargeError(f"has more than {_MANY_ENTRIES:,} entries that are almost empty; {_FIX}")


class _LimitedReader(io.BufferedIOBase):
    """A file with limited reads. It is in one of two modes, and starts in the first.

    While headers are read, `header_bytes` counts them, and more than `header_limit` raises TooLargeError. While content
    is read, nothing is counted, but one read returns at most `max_read` bytes, if that is set.
    """

    def __init__(self, file: IO[bytes], header_limit: int) -> None:
        self._file = file
        self._header_limit = header_limit
        self._is_reading_headers = True
        self.header_bytes = 0
        self.max_read: int | None = None

    def start_headers(self) -> None:
        """Count the following reads as the headers of a new entry."""
        self._is_reading_headers = True
        self.header_bytes = 0

    def start_content(self) -> None:
        """Stop counting the reads as headers."""
        self._is_reading_headers = False

    def read(self, size: int | None = -1, /) -> bytes:
        if size is None or size < 0:
            size = _MAX_UNSIZED_READ
        if self._is_reading_headers:
            return self._read_headers(size)
        return self._file.read(min(size, self.max_read) if self.max_read else size)

    def _read_headers(self, size: int) -> bytes:
        allowed_bytes = self._header_limit - self.header_bytes
        # Reading one byte more than is allowed shows that the limit is exceeded.
        data = self._file.read(min(size, allowed_bytes + 1))
        self.header_bytes += len(data)
        if self.header_bytes > self._header_limit:
            limit_in_mib = self._header_limit // 2**20
            raise TooLargeError(f"has headers or padding larger than the limit of {limit_in_mib} MiB; {_FIX}")
        return data

    def seek(self, offset: int, whence: int = io.SEEK_SET, /) -> int:
        return self._file.seek(offset, whence)

    def tell(self) -> int:
        return self._file.tell()

    def seekable(self) -> bool:
        return True


class _GzipInput(_LimitedReader):
    """Counts only the reads of one byte as headers.

    gzip reads file names and padding byte by byte, and gives no output for them that a Budget could count.
    """

    def read(self, size: int | None = -1, /) -> bytes:
        if size == 1:
            return super().read(size)
        return self._file.read(-1 if size is None else size)
