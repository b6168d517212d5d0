"""Loads a YAML file of settings as PyYAML does, if it stays small and shallow with its aliases expanded.

Such files are the server's configuration and kubeconfigs. A few lines of aliases that refer to each other can expand to
billions of values, so `check_size` measures the text before it is loaded.
"""

from collections.abc import Iterator
from typing import Any, Final

import yaml
from yaml.events import AliasEvent, CollectionEndEvent, CollectionStartEvent, Event, ScalarEvent

from berth.manifests.parser import Parser, name_stray_character
from berth.manifests.yaml_size import ExpandedSize, ExpandedSizeCounter

_MAX_VALUES: Final = 200_000
"""A kubeconfig has about 40 keys and values for each cluster."""
_MAX_LEVELS: Final = 100
_ENDLESS_SIZE: Final = ExpandedSize(_MAX_VALUES, levels=0)
"""The size of an anchor that is still open. An alias inside of its own anchor would expand without end."""


class Loader(Parser):
    """The safe loader, with a line for each error."""

    def construct_object(self, node: yaml.Node, deep: bool = False) -> Any:  # noqa: FBT001, FBT002 - as in PyYAML
        """Construct one value. If PyYAML crashes on it, as it does on `!!int a`, raise a YAML error with the line."""
        try:
            return super().construct_object(node, deep)
        except (ArithmeticError, AttributeError, LookupError, TypeError, ValueError):
            _, _, type_name = node.tag.rpartition(":")  # `int` for `tag:yaml.org,2002:int`
            problem = f"is not a valid {type_name}"
            raise yaml.constructor.ConstructorError(problem=problem, problem_mark=node.start_mark) from None


def load_yaml(data: bytes | str, loader: type[Loader] = Loader) -> Any:
    """Return what `yaml.safe_load` does. Raises yaml.YAMLError."""
    check_size(data)
    return yaml.load(data, loader)  # noqa: S506 - the loader is safe


def check_size(data: bytes | str, parser: Any = Parser) -> None:
    """Raise yaml.YAMLError if the text is past a limit or has a syntax error. `parser` is a loader class of PyYAML."""
    meter = _SettingsMeter()
    for event in _parse_events(data, parser):
        meter.count(event)
        if meter.counter.values > _MAX_VALUES:
            raise _error_at(event, f"has more than {_MAX_VALUES:,} values, with its aliases expanded; remove some")
        if meter.counter.deepest_level > _MAX_LEVELS:
            raise _error_at(event, f"is nested too deeply, more than {_MAX_LEVELS} levels; check its brackets")


class _SettingsMeter:
    """Passes the parser's events to a counter, and remembers the size of each anchor (`&name`) for its aliases."""

    def __init__(self) -> None:
        self.counter = ExpandedSizeCounter()
        self._size_by_anchor: dict[str | None, ExpandedSize] = {}
        self._open_anchors: list[str | None] = []
        """The anchor of each open mapping or list, or None if it has no anchor."""

    def count(self, event: Event) -> None:
        if isinstance(event, ScalarEvent):
            values = self.counter.add_scalar(event.value)
            self._size_by_anchor[event.anchor] = ExpandedSize(values, levels=0)
        elif isinstance(event, CollectionStartEvent):
            self.counter.open_collection()
            self._open_anchors.append(event.anchor)
            self._size_by_anchor[event.anchor] = _ENDLESS_SIZE
        elif isinstance(event, CollectionEndEvent):
            anchor = self._open_anchors.pop()
            self._size_by_anchor[anchor] = self.counter.close_collection()
        elif isinstance(event, AliasEvent) and event.anchor in self._size_by_anchor:
            # An undefined alias is not counted. The loader reports it later.
            self.counter.add_alias(self._size_by_anchor[event.anchor])


def _parse_events(data: bytes | str, parser: Any) -> Iterator[Event]:
    try:
        yield from yaml.parse(data, parser)
    except yaml.MarkedYAMLError as error:
        name_stray_character(error, data)
        raise


def _error_at(event: Event, problem: str) -> yaml.YAMLError:
    mark: Any = event.start_mark
    return yaml.YAMLError(f"line {mark.line + 1}: {problem}")
