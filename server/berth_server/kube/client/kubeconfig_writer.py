"""Saves new tokens in a kubeconfig file that kubectl and other Berth processes may use at the same time.

`oidc` calls this module when it refreshes a token. There are two locks:

- A lock on the file's folder lasts for a whole refresh. Only Berth's processes take it.
- kubectl's lock, the file `FILE.lock`, lasts for one read or write of the file.
"""

import asyncio
import errno
import os
import shutil
import tempfile
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import ExitStack, asynccontextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import Final

import yaml

from berth.manifests.limits import problem_of, read_bytes
from berth_server.kube.client.kubeconfig import KubeconfigError, UserEntry
from berth_server.kube.client.kubeconfig_text import with_provider_settings

_LOCK_SECONDS: Final = 5.0
"""kubectl holds its lock for milliseconds, so an older lock was left by a process that died."""
_REFRESH_WAIT_SECONDS: Final = 50.0
"""How long to wait for another process's refresh. This is longer than the requests of one refresh may take."""
_POLL_SECONDS: Final = 0.05
_CANNOT_REPLACE: Final = frozenset({errno.EACCES, errno.EROFS, errno.EPERM, errno.EBUSY})
"""The errors if the folder is read-only, the owner is another user, or the file is a mount point in a container."""


@asynccontextmanager
async def one_refresh_at_a_time(file: Path) -> AsyncIterator[None]:
    """Keep other Berth processes from spending the same refresh token. Raises KubeconfigError.

    kubectl's lock does not suit this: kubectl fails at once while it is held, and it outlives a killed process.
    """
    if find_spec("fcntl") is None:
        yield  # on Windows two processes can race, as two of kubectl can
        return

    with ExitStack() as cleanup:
        # Lock the folder and not the file, because saving replaces the file.
        may_refresh = await _wait_for_lock(lambda: _lock_folder_of(file, cleanup), _REFRESH_WAIT_SECONDS)
        if not may_refresh:
            raise KubeconfigError(f"another process is refreshing a token in {file}: try again")
        yield


def _lock_folder_of(file: Path, cleanup: ExitStack) -> None:
    """Lock the file's folder until `cleanup` ends. Raises BlockingIOError if another process has the lock."""
    import fcntl  # noqa: PLC0415 - POSIX only

    folder = os.open(file.resolve().parent, os.O_RDONLY)
    try:
        fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BaseException:
        os.close(folder)
        raise
    cleanup.callback(os.close, folder)  # closing the folder unlocks it


async def provider_settings(entry: UserEntry) -> dict[str, str]:
    """Return the settings of the user's auth provider, once kubectl is not writing them. Raises KubeconfigError."""
    async with _kubectl_lock(entry.file) as is_free:
        if not is_free:
            raise KubeconfigError(f"{entry.file} is locked: if no kubectl is running, remove {entry.file}.lock")
        return entry.read().auth_provider.settings


def is_writable(file: Path) -> bool:
    """Whether the file's mode and its file system let this process change it."""
    return os.access(file, os.W_OK)


async def save_tokens(entry: UserEntry, tokens: Mapping[str, str], *, replaces: str) -> None:
    """Set `tokens` in the user's auth provider, if its refresh token is still `replaces`. Raises KubeconfigError."""
    if not is_writable(entry.file):
        raise KubeconfigError(f"{entry.file} is read-only")
    # Write even if a dead process has left the lock meanwhile: this is the only copy of the token.
    async with _kubectl_lock(entry.file):
        if entry.read().auth_provider.settings.get("refresh-token") != replaces:
            return  # kubectl or a new login has saved other tokens
        try:
            real_file = entry.file.resolve()
            content = with_provider_settings(read_bytes(entry.file), entry.name, tokens)
            _write_file(real_file, content)
        except OSError as error:
            raise KubeconfigError(f"cannot write {entry.file}: {problem_of(error)}") from None
        except yaml.YAMLError:
            raise KubeconfigError(f"cannot write {entry.file}: another program is changing it") from None


@asynccontextmanager
async def _kubectl_lock(file: Path) -> AsyncIterator[bool]:
    """Hold the lock file that kubectl creates while it writes. Yield False if another process keeps it."""
    lock_file = Path(f"{file}.lock")
    with ExitStack() as cleanup:
        yield await _wait_for_lock(lambda: _create_lock_file(lock_file, cleanup), _LOCK_SECONDS)


def _create_lock_file(lock_file: Path, cleanup: ExitStack) -> None:
    """Create the file, and remove it when `cleanup` ends. Raises FileExistsError if another process has the lock."""
    lock_file.touch(mode=0, exist_ok=False)
    cleanup.callback(lock_file.unlink, missing_ok=True)


async def _wait_for_lock(lock: Callable[[], None], seconds: float) -> bool:
    """Call `lock` until it succeeds, for up to `seconds`. Return False if another process still holds the lock."""
    for _ in range(round(seconds / _POLL_SECONDS)):
        try:
            lock()
        except (FileExistsError, BlockingIOError):
            await asyncio.sleep(_POLL_SECONDS)
            continue
        except OSError:
            pass  # no process can lock here, for example in a read-only folder
        return True
    return False


def _write_file(file: Path, content: bytes) -> None:
    """Replace the file atomically. Where a new file cannot take its place, overwrite it as kubectl does."""
    # Replacing a file with several hard links would leave the old tokens under its other names.
    if file.stat().st_nlink != 1:
        _overwrite_in_place(file, content)
        return

    try:
        _replace_atomically(file, content)
    except OSError as error:
        if error.errno not in _CANNOT_REPLACE:
            raise
        _overwrite_in_place(file, content)


def _overwrite_in_place(file: Path, content: bytes) -> None:
    with file.open("r+b") as stream:
        stream.write(content)
        stream.truncate()
        os.fsync(stream.fileno())


def _replace_atomically(file: Path, content: bytes) -> None:
    descriptor, name = tempfile.mkstemp(dir=file.parent, prefix=f".{file.name}.")
    temporary = Path(name)
    status = file.stat()
    try:
        with os.fdopen(descriptor, "wb") as stream:
            if hasattr(os, "fchown"):  # not on Windows
                os.fchown(descriptor, status.st_uid, status.st_gid)
            shutil.copystat(file, temporary)  # the mode and ACLs; before the write, which sets the time
            stream.write(content)
            stream.flush()
            os.fsync(descriptor)
        temporary.replace(file)
    finally:
        temporary.unlink(missing_ok=True)
