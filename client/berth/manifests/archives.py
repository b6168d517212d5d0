"""Unpacks gzip files, and lists the members of tar and zip archives, for `sources`.

An archive may be damaged or hostile, and the standard library reads whatever a header announces, even a file name of
gigabytes. It therefore gets the archive wrapped in a `_Limited`, which limits its reads.
"""

import gzip
import io
import tarfile
import zipfile
from collections.abc import Callable, Iterator
from functools import partial
from typing import IO, Final, cast

from berth.manifests.limits import Budget, TooLargeError

Member = tuple[str, Callable[[], IO[bytes]]]
"""The path of a file in an archive, and a function that opens it."""

_FIX: Final = "unpack it first"
_HEADER: Final = 2**20
"""The most bytes in the headers of one tar entry, and in the headers and padding of a gzip file."""
_TAR_GLOBAL_FIELDS: Final = 100
"""The most global pax fields of a tar archive. tarfile copies them for each entry. `git archive` writes one."""
_ZIP_INDEX: Final = 32 * 2**20
"""The most bytes in the list of entries, which is enough for about 250,000."""
_ZIP_TRAILER: Final = 2**17
"""The size of a read that gives none. zipfile reads only its end record and comment that way, and they are smaller."""
_MANY_ENTRIES: Final = 50_000
_LEAST_AVERAGE: Final = 256
"""Empty entries take time but count towards no size limit, so many entries must have this many bytes on average."""
_ZIP_STEPS: Final = {zipfile.ZIP_STORED: None, zipfile.ZIP_DEFLATED: None, zipfile.ZIP_LZMA: 4096}
"""By compression method: the most compressed bytes for one read, or None for no limit."""
_SMALLEST_STEP: Final = 64
"""The limit of one read for any other compression method.

Except for deflate, zipfile decompresses all that it reads at once, and 40 bytes of bzip2 can hold 45 MB.
"""


class _Limited(io.BufferedIOBase):
    """A file with limited reads. Its user switches between two modes by setting `header_limit`.

    While headers are read, `header_bytes` counts them, and more than `header_limit` raises TooLargeError. While content
    is read, `header_limit` is None, and one read returns at most `step` bytes, if that is set.
    """

    def __init__(self, file: IO[bytes], header_limit: int) -> None:
        self._file = file
        self.header_limit: int | None = header_limit
        self.header_bytes = 0
        self.step: int | None = None

    def read(self, size: int | None = -1, /) -> bytes:
        if size is None or size < 0:
            size = _ZIP_TRAILER
        if self.header_limit is None:
            return self._file.read(min(size, self.step or size))
        # Reading one byte more than is allowed shows that the limit is exceeded.
        data = self._file.read(min(size, self.header_limit - self.header_bytes + 1))
        self.header_bytes += len(data)
        if self.header_bytes > self.header_limit:
            raise TooLargeError(
                f"has headers or padding larger than the limit of {self.header_limit >> 20} MiB; {_FIX}"
            )
        return data

    def seek(self, offset: int, whence: int = io.SEEK_SET, /) -> int:
        return self._file.seek(offset, whence)

    def tell(self) -> int:
        return self._file.tell()

    def seekable(self) -> bool:
        return True


class _GzipInput(_Limited):
    """Counts only the reads of one byte as headers.

    gzip reads file names and padding byte by byte, and gives no output for them that a Budget could count.
    """

    def read(self, size: int | None = -1, /) -> bytes:
        if size == 1:
            return super().read(size)
        return self._file.read(-1 if size is None else size)


def gunzipped(file: IO[bytes]) -> IO[bytes]:
    """Return the content of a gzip file as a stream."""
    return cast("IO[bytes]", gzip.GzipFile(fileobj=_GzipInput(file, _HEADER), mode="rb"))


def tar_members(file: IO[bytes], budget: Budget) -> Iterator[Member]:
    """Yield the files of a tar archive. Each must be read before the next one is taken."""
    limited = _Limited(file, _HEADER)
    entries = content_bytes = header_bytes = 0
    with tarfile.open(fileobj=limited, mode="r:") as archive:
        while entry := archive.next():
            archive.members.clear()  # type: ignore[attr-defined] # tarfile keeps every entry
            # A negative size, or an offset that points back, would make tarfile read the same entries again.
            goes_back = entry.size < 0 or archive.offset < entry.offset_data
            if goes_back or len(archive.pax_headers) > _TAR_GLOBAL_FIELDS:
                raise tarfile.ReadError
            entries += 1
            content_bytes += entry.size
            header_bytes += limited.header_bytes
            _check_entries(entries, content_bytes)
            budget.check_expansion(header_bytes)  # headers, too, can be a decompression bomb
            # Members that are skipped count here too, because they must be decompressed to reach the next one. The
            # offset includes the earlier members, so `alone` keeps the budget from adding them again.
            budget.check_size(entry.offset_data + entry.size, alone=True)
            if entry.isfile():
                limited.header_limit = None
                yield entry.name, partial(cast("Callable[..., IO[bytes]]", archive.extractfile), entry)
            limited.header_limit = _HEADER
            limited.header_bytes = 0
        # tarfile takes a missing or damaged header for the end of the archive.
        is_cut_short = file.tell() < archive.offset + tarfile.BLOCKSIZE
        if is_cut_short or file.read(tarfile.BLOCKSIZE).strip(b"\0"):  # only zeros follow a real end
            raise EOFError


def zip_members(file: IO[bytes]) -> Iterator[Member]:
    """Yield the files of a zip archive. Each must be read before the next one is opened."""
    limited = _Limited(file, _ZIP_INDEX)

    def opened(entry: zipfile.ZipInfo) -> IO[bytes]:
        limited.step = None  # the entry's own header must be read whole
        try:
            member = archive.open(entry)
        except RuntimeError:
            raise ValueError(f"{entry.filename} is encrypted or in an unknown format; unpack the archive") from None
        limited.step = _ZIP_STEPS.get(entry.compress_type, _SMALLEST_STEP)
        return member

    with zipfile.ZipFile(limited) as archive:
        limited.header_limit = None
        entries = archive.infolist()
        _check_entries(len(entries), sum(entry.file_size for entry in entries))
        yield from ((entry.filename, partial(opened, entry)) for entry in entries if not entry.filename.endswith("/"))


def _check_entries(entries: int, content_bytes: int) -> None:
    if entries > _MANY_ENTRIES and content_bytes < entries * _LEAST_AVERAGE:
        raise TooLargeError(f"has more than {_MANY_ENTRIES:,} entries that are almost empty; {_FIX}")
