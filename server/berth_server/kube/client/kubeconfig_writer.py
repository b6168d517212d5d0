"""Saves new tokens in a kubeconfig file that kubectl and other Berth processes may use at the same time.

`oidc` calls this module when it refreshes a token. There are two locks:

- A lock on the file's folder lasts for a whole refresh. Only Berth's processes take it.
- kubectl's lock, the file `FILE.lock`, lasts for one read or write of the file.

A save replaces only the text of the tokens where possible, so the user's comments and layout stay.
"""

import asyncio
import codecs
import errno
import json
import os
import re
import shutil
import tempfile
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import ExitStack, asynccontextmanager, suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

import yaml

from berth.manifests.limits import problem_of, read_bytes
from berth.manifests.parser import Parser
from berth.manifests.settings_yaml import load_yaml
from berth_server.kube.client.kubeconfig import KubeconfigError, UserEntry

_LOCK_SECONDS: Final = 5.0
"""kubectl holds its lock for milliseconds, so an older lock was left by a process that died."""
_TURN_SECONDS: Final = 50.0
"""How long to wait for another process's refresh. This is longer than the requests of one refresh may take."""
_POLL_SECONDS: Final = 0.05
_PLAIN: Final = re.compile(r"[A-Za-z][A-Za-z0-9_.-]{5,}")
"""Strings that need no quotes in YAML. `false` and the other keywords are shorter."""


@asynccontextmanager
async def one_refresh_at_a_time(file: Path) -> AsyncIterator[None]:
    """Keep other Berth processes from spending the same refresh token. Raises KubeconfigError.

    kubectl's lock does not suit this: kubectl fails at once while it is held, and it outlives a killed process.
    """
    if find_spec("fcntl") is None:
        yield  # on Windows two processes can race, as two of kubectl can
        return
    import fcntl  # noqa: PLC0415 - POSIX only

    with ExitStack() as stack:

        def lock() -> None:
            # Lock the folder, because saving replaces the file.
            with ExitStack() as attempt:
                folder = os.open(file.resolve().parent, os.O_RDONLY)
                attempt.callback(os.close, folder)
                fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
                # The lock is ours, so keep the folder open until the outer block ends. Closing it unlocks it.
                stack.push(attempt.pop_all())

        if not await _wait_for(lock, _TURN_SECONDS):
            raise KubeconfigError(f"another process is refreshing a token in {file}: try again")
        yield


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
            _write(entry.file.resolve(), with_provider_settings(read_bytes(entry.file), entry.name, tokens))
        except OSError as error:
            raise KubeconfigError(f"cannot write {entry.file}: {problem_of(error)}") from None
        except yaml.YAMLError:
            raise KubeconfigError(f"cannot write {entry.file}: another program is changing it") from None


@asynccontextmanager
async def _kubectl_lock(file: Path) -> AsyncIterator[bool]:
    """Hold the lock file that kubectl creates while it writes. Yield False if another process keeps it."""
    path = Path(f"{file}.lock")
    with ExitStack() as stack:

        def lock() -> None:
            path.touch(mode=0, exist_ok=False)
            stack.callback(path.unlink, missing_ok=True)

        yield await _wait_for(lock, _LOCK_SECONDS)


async def _wait_for(lock: Callable[[], None], seconds: float) -> bool:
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


def _write(file: Path, content: bytes) -> None:
    """Replace the file atomically. Where a new file cannot take its place, overwrite it as kubectl does."""
    # Replacing a file with several hard links would leave the old tokens under its other names.
    if file.stat().st_nlink == 1:
        try:
            _replace(file, content)
        except OSError as error:
            # The folder is read-only, the owner is another user, or the file is a mount point in a container.
            if error.errno not in {errno.EACCES, errno.EROFS, errno.EPERM, errno.EBUSY}:
                raise
        else:
            return
    with file.open("r+b") as stream:
        stream.write(content)
        stream.truncate()
        os.fsync(stream.fileno())


def _replace(file: Path, content: bytes) -> None:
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


def with_provider_settings(content: bytes, user: str, settings: Mapping[str, str]) -> bytes:
    """Return the file with `settings` in the auth provider of `user`, which must have one. Raises yaml.YAMLError."""
    wanted = load_yaml(content)
    index = [(entry.get("name") or "") for entry in wanted["users"]].index(user)
    wanted["users"][index]["user"]["auth-provider"]["config"].update(settings)
    with suppress(KeyError, UnicodeError, yaml.YAMLError):
        bom = codecs.BOM_UTF8 if content.startswith(codecs.BOM_UTF8) else b""
        text = content.removeprefix(bom).decode()
        for key, value in settings.items():
            text = _with_setting(text, index, key, value)
        # Use the edited text only if it parses to exactly the intended data.
        if load_yaml(text) == wanted:
            return bom + text.encode()
    # The file is UTF-16, or reaches the token through a merge key or an alias. Keep its data, without the comments.
    return yaml.safe_dump(wanted, sort_keys=False).encode()


def _with_setting(text: str, user_index: int, key: str, value: str) -> str:
    """Return the YAML text with one setting of the auth provider of `users[user_index]` replaced or inserted."""
    config = _fields(yaml.compose(text, Parser))["users"].value[user_index]
    for name in ("user", "auth-provider", "config"):
        config = _fields(config)[name]
    old = _fields(config).get(key)
    if old is None:
        # Insert the setting before the mapping's first key.
        first_key_node, _ = config.value[0]
        first_key = first_key_node.start_mark
        if config.flow_style:  # {a: b, c: d}
            entry = f"{json.dumps(key)}: {json.dumps(value)}, "
        else:
            newline = "\r\n" if "\r\n" in text else "\n"
            entry = f"{key}: {_scalar(value)}{newline}{' ' * first_key.column}"
        return text[: first_key.index] + entry + text[first_key.index :]
    start = old.start_mark.index
    end = start + len(text[start : old.end_mark.index].rstrip())  # a block scalar includes its last line break
    space = "" if end > start else " "  # an empty value starts right after the colon
    return text[:start] + space + (json.dumps(value) if config.flow_style else _scalar(value)) + text[end:]


def _fields(mapping: Any) -> dict[str, Any]:
    """Return the value nodes of a YAML mapping node, by key."""
    return {key.value: value for key, value in mapping.value}


def _scalar(value: str) -> str:
    return value if _PLAIN.fullmatch(value) else json.dumps(value)
