"""Saves new tokens in a kubeconfig file that kubectl and other Berth processes may use at the same time.

`oidc` calls this module when it refreshes a token. There are two locks:

- A lock on the file's folder lasts for a whole refresh. Only Berth's processes take it.
- kubectl's lock, the file `FILE.lock`, lasts for one read or write of the file.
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
_REFRESH_WAIT_SECONDS: Final = 50.0
"""How long to wait for another process's refresh. This is longer than the requests of one refresh may take."""
_POLL_SECONDS: Final = 0.05
_CANNOT_REPLACE: Final = frozenset({errno.EACCES, errno.EROFS, errno.EPERM, errno.EBUSY})
"""The errors if the folder is read-only, the owner is another user, or the file is a mount point in a container."""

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


def with_provider_settings(content: bytes, user: str, settings: Mapping[str, str]) -> bytes:
    """Return the file with `settings` in the auth provider of `user`, which must have one. Raises yaml.YAMLError.

    Loading and dumping the YAML would lose the user's comments and layout. So this asks the parser where each value is
    in the text, and replaces only those characters where possible.
    """
    wanted_data = load_yaml(content)
    user_names = [entry.get("name") or "" for entry in wanted_data["users"]]
    user_index = user_names.index(user)
    wanted_data["users"][user_index]["user"]["auth-provider"]["config"].update(settings)

    with suppress(KeyError, UnicodeError, yaml.YAMLError):
        byte_order_mark = codecs.BOM_UTF8 if content.startswith(codecs.BOM_UTF8) else b""
        text = content.removeprefix(byte_order_mark).decode()
        for key, value in settings.items():
            text = _with_setting(text, user_index, key, value)
        if load_yaml(text) == wanted_data:
            return byte_order_mark + text.encode()

    # Editing the text has failed, or has not given exactly the wanted data. That happens if the file is UTF-16, or
    # reaches the token through a merge key or an alias. Keep the file's data, without the comments.
    return yaml.safe_dump(wanted_data, sort_keys=False).encode()


def _with_setting(text: str, user_index: int, key: str, value: str) -> str:
    """Return the YAML text with one setting of the auth provider of `users[user_index]` replaced or inserted."""
    config = _find_config_node(text, user_index)
    old_value = _children_by_key(config).get(key)
    if old_value is None:
        return _insert_setting(text, config, key, value)

    # A mapping in flow style is written like JSON: {a: b, c: d}.
    new_value = json.dumps(value) if config.flow_style else _quote_if_needed(value)
    return _replace_node(text, old_value, new_value)


def _find_config_node(text: str, user_index: int) -> Any:
    """Return the YAML node of `users[user_index].user.auth-provider.config`. A node knows its position in the text."""
    root = yaml.compose(text, Parser)
    users = _children_by_key(root)["users"]
    node = users.value[user_index]
    for key in ("user", "auth-provider", "config"):
        node = _children_by_key(node)[key]
    return node


def _insert_setting(text: str, config: Any, key: str, value: str) -> str:
    """Return the text with `key: value` before the first key of the mapping node `config`."""
    first_key, _ = config.value[0]
    position = first_key.start_mark

    if config.flow_style:
        entry = f"{json.dumps(key)}: {json.dumps(value)}, "
    else:
        newline = "\r\n" if "\r\n" in text else "\n"
        indentation = " " * position.column
        entry = f"{key}: {_quote_if_needed(value)}{newline}{indentation}"
    return text[: position.index] + entry + text[position.index :]


def _replace_node(text: str, node: Any, replacement: str) -> str:
    start = node.start_mark.index
    # A block scalar includes its last line break, which must stay in the text.
    old_text = text[start : node.end_mark.index].rstrip()
    end = start + len(old_text)
    # An empty value starts right after the colon, so the replacement needs a space before it.
    separator = "" if old_text else " "
    return text[:start] + separator + replacement + text[end:]


def _children_by_key(mapping: Any) -> dict[str, Any]:
    """Return the value nodes of a YAML mapping node, by key."""
    return {key.value: value for key, value in mapping.value}


def _quote_if_needed(value: str) -> str:
    return value if _PLAIN.fullmatch(value) else json.dumps(value)
