"""Changes settings in the text of a kubeconfig, and keeps its comments, its layout and all other fields."""

import codecs
import json
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

import yaml

from berth.manifests.parser import Parser
from berth.manifests.settings_yaml import load_yaml

_PLAIN: Final = re.compile(r"[A-Za-z][A-Za-z0-9_.-]{5,}")
"""Strings that need no quotes in YAML. `false` and the other keywords are shorter."""


def with_provider_settings(content: bytes, user: str, settings: Mapping[str, str]) -> bytes:
    """Return the file with `settings` in the auth provider of `user`, which must have one. Raises yaml.YAMLError."""
    wanted = load_yaml(content)
    index = [(entry.get("name") or "") for entry in wanted["users"]].index(user)
    wanted["users"][index]["user"]["auth-provider"]["config"].update(settings)
    with suppress(KeyError, UnicodeError, yaml.YAMLError):
        mark = codecs.BOM_UTF8 if content.startswith(codecs.BOM_UTF8) else b""
        text = content.removeprefix(mark).decode()
        for key, value in settings.items():
            text = _with_setting(text, index, key, value)
        if load_yaml(text) == wanted:
            return mark + text.encode()
    # The file is UTF-16, or reaches the token through a merge key or an alias. Keep its data, without the comments.
    return yaml.safe_dump(wanted, sort_keys=False).encode()


def _with_setting(text: str, user_index: int, key: str, value: str) -> str:
    config = _fields(yaml.compose(text, Parser))["users"].value[user_index]
    for name in ("user", "auth-provider", "config"):
        config = _fields(config)[name]
    old = _fields(config).get(key)
    if old is None:
        first_key = config.value[0][0].start_mark
        if config.flow_style:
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
    return {key.value: value for key, value in mapping.value}


def _scalar(value: str) -> str:
    return value if _PLAIN.fullmatch(value) else json.dumps(value)
