"""The keys and choices of both configuration files, and the defaults of the server's flags.

The server has no list of its keys. It names the valid keys and choices when it refuses a file, so this module gives it
invalid files. The defaults below `kinds` and `groups` are fields of a dump, and are in the schema of dumps.
"""

import json
import re
from collections.abc import Iterator
from dataclasses import fields
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from berth.cli.connection.settings import Settings as Context
from berth_server.config import drive
from berth_server.config.faults import ConfigError
from berth_server.config.resolve import resolve
from tools.compat.snapshot import Surface, describe

_INVALID: Final = "?"
_ANY_NAME: Final = "NAME"
_ANY_INDEX: Final = "[0]"
_KNOWN_KEYS: Final = re.compile(r"known.*? (\w+(?:, \w+)*)\.?$")


def surface() -> Surface:
    """Return the keys with their choices, and the default of each flag."""
    with TemporaryDirectory() as folder:
        found = dict(_keys(Path(folder, "config.yaml"), ()))
    defaults: dict[str, Any] = {
        "serve": resolve({}, {})[0],
        "drive": drive.resolve({}, {}),
        "context": Context(),
    }
    for name, values in defaults.items():
        found |= {
            f"{name} {each.name.replace('_', '-')}": describe(getattr(values, each.name)) for each in fields(values)
        }
    return found


def _keys(file: Path, path: tuple[str, ...]) -> Iterator[tuple[str, str]]:
    """Yield the key at `path`, and either the keys below it or its choices."""
    name = " ".join(("file", *path))
    yield name, "key"
    for parent in (path, (*path, _ANY_INDEX), (*path, _ANY_NAME)):
        if known := _KNOWN_KEYS.search(_error(file, (*parent, _INVALID), {})):
            for key in known[1].split(", "):
                yield from _keys(file, (*parent, key))
            return
    for word in {*re.findall(r"\b[a-zA-Z][\w-]*", _error(file, path, _INVALID)), "true", "false", "on", "off"}:
        if not _error(file, path, word) and _error(file, path, f"{word}x"):
            yield f"{name} ={word}", "choice"


def _error(file: Path, path: tuple[str, ...], value: Any) -> str:
    """Return the server's error about `path` in a file that sets it to `value`; empty if there is none."""
    for key in reversed(path):
        value = [value] if key == _ANY_INDEX else {key: value}
    file.write_text(json.dumps(value), encoding="utf-8")
    prefix = f"{file}: {'.'.join(path).replace('.[', '[')}: "
    try:
        resolve({"config": str(file)}, {})
    except ConfigError as error:
        return next((line.removeprefix(prefix) for line in str(error).splitlines() if line.startswith(prefix)), "")
    return ""
