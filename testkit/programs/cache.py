"""The cache of programs that tests need. All checkouts of a user share it."""

import fcntl
import hashlib
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


class UnavailableError(Exception):
    """A program cannot be built or installed. The message is one line and names the fix."""


def folder_for(kind: str, source: bytes) -> Path:
    """Return the folder for the programs that are made from `source`."""
    base = os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache"
    return Path(base) / "berth" / kind / hashlib.sha256(source).hexdigest()[:16]


@contextmanager
def locked(folder: Path) -> Iterator[None]:
    """Lock a folder while filling it. The kernel releases the lock if the process dies."""
    folder.parent.mkdir(parents=True, exist_ok=True)
    with folder.with_suffix(".lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            print(f"waiting for another process that fills {folder}", file=sys.stderr, flush=True)
            fcntl.flock(lock, fcntl.LOCK_EX)
        yield
