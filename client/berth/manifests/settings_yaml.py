"""Loads a YAML file of settings as PyYAML does, if it stays small and shallow with its aliases expanded.

Such files are the server's configuration and kubeconfigs. A few lines of aliases that refer to each other can expand to
billions of values, so `check_size` measures the text before it is loaded.
"""

from collections.abc import Iterator
from typing import Any, Final

import yaml
from yaml.events import AliasEvent, CollectionEndEvent, CollectionStartEvent, Event, ScalarEvent

from berth.manifests.parser import Parser, name_stray_character
from berth.manifests.yaml_values import CHARACTERS_PER_VALUE

_MOST_VALUES: Final = 200_000
"""A kubeconfig has about 40 keys and values for each cluster."""
_MOST_LEVELS: Final = 100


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
    """Raise yaml.YAMLError if the text is past a limit or has a syntax error."""
    values = 0
    deepest = 0  # the deepest level reached inside of the innermost open collection
    anchored: dict[str | None, tuple[int, int]] = {}  # the values and the levels of each anchor
    # For each open mapping or list: its anchor, and `values` and `deepest` as they were before it began.
    open_collections: list[tuple[str | None, int, int]] = []
    for event in _events(data, parser):
        if isinstance(event, ScalarEvent):
            size = 1 + len(event.value) // CHARACTERS_PER_VALUE  # a long string counts as several values
            anchored[event.anchor] = size, 0
            values += size
        elif isinstance(event, CollectionStartEvent):
            open_collections.append((event.anchor, values, deepest))
            anchored[event.anchor] = _MOST_VALUES, 0  # an alias inside of its own anchor expands without end
            values += 1
            deepest = len(open_collections)
        elif isinstance(event, CollectionEndEvent):
            anchor, values_before, deepest_before = open_collections.pop()
            levels = deepest - len(open_collections)
            anchored[anchor] = values - values_before, levels
            deepest = max(deepest, deepest_before)
        elif isinstance(event, AliasEvent):
            size, levels = anchored.get(event.anchor, (0, 0))  # the loader reports an undefined alias
            values += size
            deepest = max(deepest, len(open_collections) + levels)
        if values > _MOST_VALUES:
            raise _refusal(event, f"has more than {_MOST_VALUES:,} values, with its aliases expanded; remove some")
        if deepest > _MOST_LEVELS:
            raise _refusal(event, f"is nested too deeply, more than {_MOST_LEVELS} levels; check its brackets")


def _events(data: bytes | str, parser: Any) -> Iterator[Event]:
    try:
        yield from yaml.parse(data, parser)
    except yaml.MarkedYAMLError as error:
        name_stray_character(error, data)
        raise


def _refusal(event: Event, problem: str) -> yaml.YAMLError:
    mark: Any = event.start_mark
    return yaml.YAMLError(f"line {mark.line + 1}: {problem}")
