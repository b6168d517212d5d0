"""Reads the bytes of the sources named on a command line: files, folders, archives and standard input.

The size of a file is measured before it is held in memory, so refusing endless input or a gzip bomb takes no memory.
An unreadable file yields a Fault, and the other files are still read.
"""

import gzip
import os
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path, PurePosixPath
from tempfile import SpooledTemporaryFile
from typing import IO, Final, cast

from berth.manifests.faults import Fault, shown

STDIN: Final = "-"
LIMIT: Final = 2 * 2**30
"""The most bytes in one source, after decompression. 150,000 Pods take about half of it as JSON."""
_GAP: Final = 64 * 2**20
"""The longest text without the word `name`, which every object contains. etcd limits an object to 1.5 MiB."""
_RATIO: Final = 400
"""The most that gzip shrinks a large file. Dumps shrink less than 100 times."""
_NAME: Final = (b"name", "name".encode("utf-16-le"))
_PIECE: Final = 2**20
_HEAD: Final = 512
_SUFFIXES: Final = (".yaml", ".yml", ".json")
_UNSUPPORTED: Final = {b"BZh9": "bzip2", b"\xfd7zXZ": "xz", b"\x28\xb5\x2f\xfd": "zstd"}
_ERRORS: Final = (OSError, ValueError, EOFError, MemoryError, zlib.error, tarfile.TarError, zipfile.BadZipFile)


@dataclass(frozen=True, slots=True)
class File:
    """The decompressed content of a file. `is_member` is true if it was found in a folder or an archive."""

    name: str
    data: bytes
    is_member: bool = False

    @property
    def is_json(self) -> bool:
        """Whether the name says that the file is JSON."""
        return self.name.lower().removesuffix(".gz").endswith(".json")


def files(
    source: str,
    stdin: IO[bytes] | None,
    *,
    recursive: bool = True,
    limit: int | None = None,
    skip: Callable[[str], None] = lambda _name: None,
) -> Iterator[File | Fault]:
    """Yield a file, standard input (`-`), or the members of a folder (in path order) or of a tar or zip archive.

    Members are the files named *.yaml, *.yml and *.json, in any case and optionally with .gz; `skip` is called with
    the names of the others. Hidden files and folders are ignored. `stdin` may be closed or None. The content of a
    source may have `limit` bytes in all; the default is LIMIT.
    """
    reader = _Reader(limit or LIMIT, skip)
    if source == STDIN:
        yield from reader.guarded("stdin", reader.stream("stdin", stdin))
    elif os.path.isdir(source):  # noqa: PTH112 - Path.is_dir raises for a name that is too long
        yield from reader.folder(source, recursive=recursive)
    else:
        yield from reader.guarded(source, reader.path(source))


class _Reader:
    def __init__(self, limit: int, skip: Callable[[str], None]) -> None:
        self._limit = self._left = limit
        self._skip = skip

    def guarded(self, name: str, found: Iterator[File | Fault]) -> Iterator[File | Fault]:
        try:
            yield from found
        except _ERRORS as error:
            yield Fault(shown(name), 0, shown(_problem(error)))

    def folder(self, folder: str, *, recursive: bool) -> Iterator[File | Fault]:
        errors: list[OSError] = []
        paths: list[Path] = []
        for parent, folders, names in os.walk(folder, onerror=errors.append):
            # Skip hidden folders: a mounted ConfigMap keeps a second copy of its files there.
            folders[:] = [name for name in folders if not name.startswith(".")] if recursive else []
            paths += [Path(parent, name) for name in names]
        paths = [each for each in sorted(paths) if self._wanted(str(each), each.name)]
        yield from (Fault(shown(str(each.filename)), 0, _problem(each)) for each in errors)
        if not paths and not errors:
            yield Fault(shown(folder), 0, "no *.yaml, *.yml or *.json file in this folder")
        for path in paths:
            yield from self.guarded(str(path), self.path(str(path), is_member=True))

    def path(self, name: str, *, is_member: bool = False) -> Iterator[File | Fault]:
        with Path(name).open("rb") as file:
            if not Path(name).is_file():
                yield from self.stream(name, file)
                return
            self._check(os.fstat(file.fileno()).st_size)
            yield from self._member(name, file) if is_member else self._unpacked(name, file)

    def stream(self, name: str, stream: IO[bytes] | None) -> Iterator[File | Fault]:
        if stream is None:
            raise ValueError("is closed")
        with self._copied(stream) as file:
            yield from self._unpacked(name, file)

    def _unpacked(self, name: str, file: IO[bytes]) -> Iterator[File | Fault]:
        with ExitStack() as stack:
            file = _decompressed(file, stack)
            packing = _packing(_head(file))
            if packing in _UNSUPPORTED.values():
                raise ValueError(f"is compressed with {packing}; decompress it first")
            if packing not in ("tar", "zip"):
                yield File(name, self._content(file))
                return
            is_empty = True
            for inner, opened in self._tar(file) if packing == "tar" else _zip(file):
                if self._wanted(whole := f"{name}/{inner.removeprefix('./')}", inner):
                    is_empty = False
                    with opened() as member:
                        yield from self.guarded(whole, self._member(whole, member))
            if is_empty:
                raise ValueError("no *.yaml, *.yml or *.json file in this archive")

    def _tar(self, file: IO[bytes]) -> Iterator[tuple[str, Callable[[], IO[bytes]]]]:
        with tarfile.open(fileobj=file, mode="r:") as archive:
            for each in archive:
                if each.offset_data + each.size > self._limit:
                    raise self._too_large()
                if each.isfile():
                    # Rewinding a member of a compressed archive would decompress the archive again from its start.
                    yield each.name, partial(self._copied, cast("IO[bytes]", archive.extractfile(each)))
            # tarfile takes a missing or damaged header for the end of the archive.
            if file.tell() < archive.offset + _HEAD or file.read(_HEAD).strip(b"\0"):
                raise EOFError

    def _copied(self, stream: IO[bytes]) -> IO[bytes]:
        """Return a seekable copy of a stream that can be read only once. Large input waits on disk."""
        with ExitStack() as stack:
            spool = stack.enter_context(SpooledTemporaryFile(8 * _PIECE))
            for piece in self._pieces(stream):
                spool.write(piece)
            spool.seek(0)
            stack.pop_all()
            return spool

    def _member(self, name: str, file: IO[bytes]) -> Iterator[File]:
        with ExitStack() as stack:
            yield File(name, self._content(_decompressed(file, stack)), is_member=True)

    def _wanted(self, name: str, inner: str) -> bool:
        if any(each.startswith(".") and each != ".." for each in PurePosixPath(inner).parts):
            return False
        if inner.lower().removesuffix(".gz").endswith(_SUFFIXES):
            return True
        self._skip(name)
        return False

    def _content(self, file: IO[bytes]) -> bytes:
        size = sum(map(len, self._pieces(file)))
        self._left -= size
        file.seek(0)
        return file.read(size)

    def _pieces(self, stream: IO[bytes]) -> Iterator[bytes]:
        """Yield a stream in pieces. Raises ValueError as soon as it is too large."""
        size = gap = 0
        is_text = True
        while piece := stream.read(_PIECE):
            is_text = is_text if size else not _packing(piece)
            size += len(piece)
            self._check(size)
            gap = gap + len(piece) if is_text and not any(each in piece for each in _NAME) else 0
            if gap > _GAP:
                raise ValueError(f"has no Kubernetes object in more than {_GAP >> 20} MiB")
            if isinstance(stream, gzip.GzipFile) and size > max(
                _GAP, _RATIO * cast("IO[bytes]", stream.fileobj).tell()
            ):
                raise ValueError(f"expands more than {_RATIO} times, which no dump does; decompress it first")
            yield piece

    def _check(self, size: int) -> None:
        if size > self._left:
            raise self._too_large(alone=size > self._limit)

    def _too_large(self, *, alone: bool = True) -> ValueError:
        limit = f"{self._limit >> 30} GiB" if self._limit >> 30 else f"{self._limit >> 20} MiB"
        return ValueError(f"is larger than the limit of {limit}{'' if alone else ', with the files before it'}")


def _zip(file: IO[bytes]) -> Iterator[tuple[str, Callable[[], IO[bytes]]]]:
    def opened(entry: zipfile.ZipInfo) -> IO[bytes]:
        try:
            return archive.open(entry)
        except RuntimeError:
            raise ValueError(f"{entry.filename} is encrypted or in an unknown format; unpack the archive") from None

    with zipfile.ZipFile(file) as archive:
        yield from ((each.filename, partial(opened, each)) for each in archive.infolist() if not each.is_dir())


def _decompressed(file: IO[bytes], stack: ExitStack) -> IO[bytes]:
    if _packing(_head(file)) != "gzip":
        return file
    return cast("IO[bytes]", stack.enter_context(gzip.GzipFile(fileobj=file, mode="rb")))


def _head(file: IO[bytes]) -> bytes:
    head = file.read(_HEAD)
    file.seek(0)
    return head


def _packing(head: bytes) -> str:
    """Return the archive or compression format of a file that starts with `head`, or "" for any other file."""
    for magic, name in {b"\x1f\x8b": "gzip", b"PK\x03\x04": "zip", **_UNSUPPORTED}.items():
        if head.startswith(magic):
            return name
    return "tar" if head[257:263] in (b"ustar\0", b"ustar ") and b"\0" in head[:257] else ""


def _problem(error: BaseException) -> str:
    if isinstance(error, MemoryError):
        return "is too large for the available memory"
    if isinstance(error, EOFError | zlib.error | gzip.BadGzipFile | tarfile.TarError | zipfile.BadZipFile):
        return "is truncated or damaged"
    return str(getattr(error, "strerror", None) or error)
