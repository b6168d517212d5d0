"""Loads a YAML file of settings as PyYAML does, if it stays small and shallow with its aliases expanded."""

from typing import Any, Final

import yaml
from yaml.events import AliasEvent, CollectionEndEvent, CollectionStartEvent, Event, ScalarEvent

from berth.manifests.parser import Parser

_MOST_VALUES: Final = 200_000
"""A kubeconfig has about 40 keys and values for each cluster."""
_MOST_LEVELS: Final = 100
_CHARACTERS_PER_VALUE: Final = 128
"""A long string counts as several values, because each alias of it may be copied or printed."""


def load_yaml(data: bytes | str, loader: Any = Parser) -> Any:
    """Return what `yaml.safe_load` does. Raises yaml.YAMLError. `loader` is a safe loader."""
    _check_size(data)
    try:
        return yaml.load(data, loader)  # noqa: S506 - the loader is safe
    except ValueError as error:  # PyYAML lets it through for a date such as 2026-13-01
        raise yaml.YAMLError(str(error)) from None


def _check_size(data: bytes | str) -> None:
    values = 0
    anchored: dict[str | None, int] = {}
    open_collections: list[tuple[str | None, int]] = []
    for event in yaml.parse(data, Parser):
        if isinstance(event, ScalarEvent):
            anchored[event.anchor] = 1 + len(event.value) // _CHARACTERS_PER_VALUE
            values += anchored[event.anchor]
        elif isinstance(event, CollectionStartEvent):
            open_collections.append((event.anchor, values))
            anchored[event.anchor] = _MOST_VALUES  # an alias inside of its own anchor expands without end
            values += 1
        elif isinstance(event, CollectionEndEvent):
            anchor, values_before = open_collections.pop()
            anchored[anchor] = values - values_before
        elif isinstance(event, AliasEvent):
            values += anchored.get(event.anchor, 0)
        if values > _MOST_VALUES:
            raise _refusal(event, f"has more than {_MOST_VALUES:,} values, with its aliases expanded; remove some")
        if len(open_collections) > _MOST_LEVELS:
            raise _refusal(event, f"nests deeper than {_MOST_LEVELS} levels; check its brackets and indentation")


def _refusal(event: Event, problem: str) -> yaml.YAMLError:
    mark: Any = event.start_mark
    return yaml.YAMLError(f"line {mark.line + 1}: {problem}")
