"""Changes the settings of a user's auth provider in the text of a kubeconfig file, to save refreshed tokens.

Loading and dumping the YAML would lose the user's comments and layout. So this module asks the parser where each value
is in the text, and replaces only those characters where possible.
"""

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
