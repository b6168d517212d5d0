"""Reads the sources named on a command line: files, folders and standard input.

An unreadable file yields a Fault, and the other files are still read. `documents` does the parsing.
"""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, Final

from berth.manifests.documents import Document, documents
from berth.manifests.faults import Fault, shown

STDIN: Final = "-"
MANIFEST_LIMIT: Final = 64 * 2**20
"""The most bytes in one file of manifests to place."""
_SUFFIXES: Final = (".yaml", ".yml", ".json")


def read(
    source: str, stdin: BinaryIO | None, *, recursive: bool = True, limit: int | None = None
) -> Iterator[Document | Fault]:
    """Yield the documents of a file, of a folder's manifests in path order, or of standard input (`-`).

    In a folder it reads *.yaml, *.yml and *.json, ignoring case, and skips hidden files and folders. `stdin` may be
    closed or None. A file of more than `limit` bytes is a Fault.
    """
    if source == STDIN:
        yield from _from_stdin(stdin, limit)
        return
    paths: list[str | Fault] = [source]
    if Path(source).is_dir():
        paths = _files(source, recursive=recursive)
    for path in paths:
        if isinstance(path, Fault):
            yield path
            continue
        try:
            with Path(path).open("rb") as file:
                data = _bounded(file, limit)
        except OSError as error:
            yield Fault(shown(path), 0, str(error.strerror))
        except ValueError as error:
            yield Fault(shown(path), 0, str(error))
        else:
            yield from documents(path, data, json_only=path.lower().endswith(".json"))


def _bounded(file: BinaryIO, limit: int | None) -> bytes:
    if limit is None:
        return file.read()
    if len(data := file.read(limit + 1)) > limit:
        raise ValueError(f"is larger than the limit of {limit // 2**20} MiB")
    return data


def _from_stdin(stdin: BinaryIO | None, limit: int | None) -> Iterator[Document | Fault]:
    try:
        data = _bounded(stdin, limit) if stdin is not None else None
    except (OSError, ValueError) as error:  # a closed stream raises ValueError
        yield Fault("stdin", 0, str(error))
        return
    if data is None:
        yield Fault("stdin", 0, "is closed")
    else:
        yield from documents("stdin", data)


def _files(folder: str, *, recursive: bool) -> list[str | Fault]:
    faults: list[Fault] = []

    def refuse(error: OSError) -> None:
        faults.append(Fault(shown(str(error.filename)), 0, str(error.strerror)))

    found: list[Path] = []
    for parent, folders, names in os.walk(folder, onerror=refuse):
        # Skip hidden folders: a mounted ConfigMap keeps a second copy of its files there.
        folders[:] = [name for name in folders if not name.startswith(".")] if recursive else []
        found += [Path(parent, name) for name in names if name.lower().endswith(_SUFFIXES) and name[0] != "."]
    if not found and not faults:
        faults.append(Fault(shown(folder), 0, "no *.yaml, *.yml or *.json file in this folder"))
    return [*faults, *(str(path) for path in sorted(found))]
