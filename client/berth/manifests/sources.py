"""Reads the bytes of the sources named on a command line: files, folders, archives and standard input.

The size of a file is measured before it is held in memory, so refusing endless input or a zip bomb takes no memory.
An unreadable file yields a Fault, and the other files are still read.
"""

import gzip
import lzma
import os
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from tempfile import SpooledTemporaryFile
from typing import IO, Final

from berth.io_log import IO_LOG
from berth.manifests.archives import Member, gunzipped, tar_members, zip_members
from berth.manifests.faults import Fault, shown
from berth.manifests.limits import CLUSTER_LIMIT, OUT_OF_MEMORY, PIECE, Budget, TooLargeError, open_file

STDIN: Final = "-"
_GAP: Final = 64 * 2**20
"""The longest text without the word `name`, which every object contains. etcd limits an object to 1.5 MiB."""
_NAME: Final = (b"name", "name".encode("utf-16-le"))
_TAR_MAGIC: Final = slice(257, 263)
"""Where the header of a tar archive has the word `ustar`."""
_HEAD: Final = 512
"""The bytes at the start of a file that show its format."""
_SUFFIXES: Final = (".yaml", ".yml", ".json")
_UNSUPPORTED: Final = {b"BZh9": "bzip2", b"\xfd7zXZ": "xz", b"\x28\xb5\x2f\xfd": "zstd"}
_DAMAGE: Final = (
    EOFError,
    NotImplementedError,  # a zip entry that asks for an unknown version
    RecursionError,  # tar headers that extend each other without end
    gzip.BadGzipFile,
    lzma.LZMAError,
    tarfile.TarError,
    zipfile.BadZipFile,
    zlib.error,
)
"""What the standard library raises for a truncated or damaged archive."""
_ERRORS: Final = (OSError, ValueError, MemoryError, *_DAMAGE)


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
    stdin_name: str = "stdin",
) -> Iterator[File | Fault]:
    """Yield a file, standard input (`-`), or the members of a folder (in path order) or of a tar or zip archive.

    Members are the files named *.yaml, *.yml and *.json, in any case and optionally with .gz; `skip` is called with
    the names of the others. Hidden files and folders are ignored. `stdin` may be closed or None. The content of a
    source may have `limit` bytes in all; the default is CLUSTER_LIMIT.
    """
    reader = _Reader(Budget(limit or CLUSTER_LIMIT), skip)
    if source == STDIN:
        IO_LOG.debug("read standard input")
        yield from reader.guarded(stdin_name, reader.stream(stdin_name, stdin))
    elif os.path.isdir(source):  # noqa: PTH112 - Path.is_dir raises for a name that is too long
        yield from reader.folder(source, recursive=recursive)
    else:
        yield from reader.guarded(source, reader.path(source))


class _Reader:
    """Reads the files of one source, and counts all of them against one Budget.

    A parameter named `stored` or `packed` is the file from which content is being unpacked. Its position shows how many
    compressed bytes were read, and so how far the content has expanded. For a plain file it is that file itself.
    """

    def __init__(self, budget: Budget, skip: Callable[[str], None]) -> None:
        self._budget = budget
        self._skip = skip

    def guarded(self, name: str, found: Iterator[File | Fault]) -> Iterator[File | Fault]:
        """Yield from `found`. If reading fails, end with a Fault for the file `name` instead of raising."""
        try:
            yield from found
        except _ERRORS as error:
            yield _fault(name, error)

    def folder(self, folder: str, *, recursive: bool) -> Iterator[File | Fault]:
        errors: list[OSError] = []
        paths: list[Path] = []
        for parent, folders, names in os.walk(folder, onerror=errors.append):
            # Skip hidden folders: a mounted ConfigMap keeps a second copy of its files there.
            folders[:] = [name for name in folders if not name.startswith(".")] if recursive else []
            paths += [Path(parent, name) for name in names]
        paths = [path for path in sorted(paths) if self._wanted(str(path), path.name)]
        yield from (_fault(str(error.filename), error) for error in errors)
        if not paths and not errors:
            yield Fault(shown(folder), 0, "no *.yaml, *.yml or *.json file in this folder")
        for path in paths:
            yield from self.guarded(str(path), self.path(str(path), is_member=True))

    def path(self, name: str, *, is_member: bool = False) -> Iterator[File | Fault]:
        """Yield the content of the file at `name`. An archive is unpacked, unless it was found in a folder."""
        with open_file(name) as file:
            if not Path(name).is_file():  # a pipe or a device, which has no size and may not seek
                yield from self.stream(name, file)
                return
            self._budget.check_size(os.fstat(file.fileno()).st_size)
            self._budget.begin(file)
            yield from self._member(name, file, packed=file) if is_member else self._unpacked(name, file)

    def stream(self, name: str, stream: IO[bytes] | None) -> Iterator[File | Fault]:
        if stream is None:
            raise ValueError("is closed")
        with self._copied(stream) as file:
            self._budget.begin(file)
            yield from self._unpacked(name, file)

    def _unpacked(self, name: str, stored: IO[bytes]) -> Iterator[File | Fault]:
        """Yield the members of an archive, or else the file itself. The first bytes decide the format, not the name."""
        with ExitStack() as stack:
            file = stack.enter_context(gunzipped(stored)) if _packing(_head(stored)) == "gzip" else stored
            packing = _packing(_head(file))
            if packing in _UNSUPPORTED.values():
                raise ValueError(f"is compressed with {packing}; decompress it first")
            if packing == "tar":
                yield from self._archive(name, tar_members(file, self._budget), stored, can_rewind=False)
            elif packing == "zip":
                # zipfile seeks back and forth, and each step back in a gzip file would decompress it again.
                file = file if file is stored else stack.enter_context(self._copied(file, stored))
                yield from self._archive(name, zip_members(file), file, can_rewind=True)
            else:
                yield File(name, self._content(file, stored))

    def _archive(
        self, name: str, members: Iterator[Member], packed: IO[bytes], *, can_rewind: bool
    ) -> Iterator[File | Fault]:
        """Yield the wanted members of an archive.

        Each member is read twice: to measure it, and to load it. `can_rewind` is false if seeking back would decompress
        the archive from its start, as in a .tar.gz. Each member is then copied first.
        """
        is_empty = True
        for inner, opened in members:
            whole = f"{name}/{inner.removeprefix('./')}"
            if not self._wanted(whole, inner):
                continue
            is_empty = False
            with opened() if can_rewind else self._copied(opened(), packed) as member:
                try:
                    yield from self._member(whole, member, packed if can_rewind else member)
                except _ERRORS as error:
                    yield _fault(whole, error)
                    if isinstance(error, TooLargeError):
                        return  # each further member could take as long to refuse
        if is_empty:
            raise ValueError("no *.yaml, *.yml or *.json file in this archive")

    def _member(self, name: str, file: IO[bytes], packed: IO[bytes]) -> Iterator[File]:
        """Yield a file of a folder or an archive. `packed` is the zip archive that has it, or else the file itself."""
        if _packing(_head(file)) != "gzip":
            yield File(name, self._content(file, packed), is_member=True)
            return
        with ExitStack() as stack:
            # The copy measures the outer of two layers of compression.
            compressed = file if file is packed else stack.enter_context(self._copied(file, packed))
            yield File(name, self._content(stack.enter_context(gunzipped(compressed)), compressed), is_member=True)

    def _copied(self, stream: IO[bytes], packed: IO[bytes] | None = None) -> IO[bytes]:
        """Return a seekable copy of a stream that can be read only once. Large input waits on disk."""
        with ExitStack() as stack:
            spool = stack.enter_context(SpooledTemporaryFile(8 * PIECE))
            for piece in self._pieces(stream, packed):
                spool.write(piece)
            spool.seek(0)
            stack.pop_all()  # the copy is complete, so it stays open for the caller
            return spool

    def _wanted(self, name: str, inner: str) -> bool:
        """Whether a member is YAML or JSON, and not hidden. `inner` is its file name, or its path in an archive."""
        if any(part.startswith(".") and part != ".." for part in PurePosixPath(inner).parts):
            return False
        if inner.lower().removesuffix(".gz").endswith(_SUFFIXES):
            return True
        self._skip(name)
        return False

    def _content(self, file: IO[bytes], packed: IO[bytes]) -> bytes:
        """Return a file's content. A first pass only measures it, so that too large a file is never held in memory."""
        size = sum(map(len, self._pieces(file, packed)))
        self._budget.spend(size)
        file.seek(0)
        return file.read(size)

    def _pieces(self, stream: IO[bytes], packed: IO[bytes] | None) -> Iterator[bytes]:
        """Like `Budget.pieces`. It also refuses text without objects, long before that reaches the size limit."""
        gap = 0  # the bytes since the last piece with the word `name`
        is_text = True
        for number, piece in enumerate(self._budget.pieces(stream, packed)):
            if number == 0:
                is_text = not _packing(piece)
            if is_text and not any(word in piece for word in _NAME):
                gap += len(piece)
            else:
                gap = 0
            if gap > _GAP:
                raise TooLargeError(
                    f"has no Kubernetes object in more than {_GAP >> 20} MiB; check that it is the right file"
                )
            yield piece


def _head(file: IO[bytes]) -> bytes:
    head = file.read(_HEAD)
    file.seek(0)
    return head


def _packing(head: bytes) -> str:
    """Return the archive or compression format of a file that starts with `head`, or "" for any other file."""
    for magic, name in {b"\x1f\x8b": "gzip", b"PK\x03\x04": "zip", **_UNSUPPORTED}.items():
        if head.startswith(magic):
            return name
    # Text may have that word there by chance, but only a real header has NUL bytes before it.
    is_tar = head[_TAR_MAGIC] in (b"ustar\0", b"ustar ") and b"\0" in head[: _TAR_MAGIC.start]
    return "tar" if is_tar else ""


def _fault(name: str, error: BaseException) -> Fault:
    if isinstance(error, MemoryError):
        problem = OUT_OF_MEMORY
    elif isinstance(error, _DAMAGE):
        problem = "is truncated or damaged"
    else:
        problem = str(getattr(error, "strerror", None) or error)
    return Fault(shown(name), 0, shown(problem))
