"""A strict YAML loader: duplicate keys are errors, and `off`, `no` and dates stay strings.

It returns only plain data (maps, lists, strings, numbers, booleans, null), never arbitrary Python objects.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

import yaml

from berth.manifests import settings_yaml

_TIMESTAMP: Final = "tag:yaml.org,2002:timestamp"
_BOOL: Final = "tag:yaml.org,2002:bool"


def _is_resolved(tag: str, first: str) -> bool:
    """Whether a plain scalar that starts with this character may get this tag: `true` is a boolean, `yes` is text."""
    if tag == _BOOL:
        return first in "tTfF"
    return tag != _TIMESTAMP


class _Loader(settings_yaml.Loader):
    """The safe loader with the booleans of YAML 1.2 and without timestamps."""

    # PyYAML's table of which plain scalars get which tag, by their first character, with some entries left out.
    yaml_implicit_resolvers = {  # noqa: RUF012 - as the base class has it
        first: [(tag, pattern) for tag, pattern in resolvers if _is_resolved(tag, first)]
        for first, resolvers in yaml.SafeLoader.yaml_implicit_resolvers.items()
    }

    def construct_document(self, node: yaml.Node) -> Any:
        """Construct the document, unless it has a key twice."""
        # The first duplicate ends the loop.
        for path, line in _duplicates(node, path="", seen=set()):
            raise yaml.YAMLError(f"{path}: is given twice, again in line {line}")
        return super().construct_document(node)


def load_yaml(text: str) -> Any:
    """Return the one document in `text`, or None if it is empty. Raises ValueError that names the line or the path."""
    with _worded_errors(text):
        return settings_yaml.load_yaml(text, _Loader)


def load_yaml_documents(text: str) -> list[Any]:
    """Return all documents in `text`. Raises ValueError as `load_yaml` does."""
    with _worded_errors(text):
        settings_yaml.check_size(text)
        return list(yaml.load_all(text, _Loader))


@contextmanager
def _worded_errors(text: str) -> Iterator[None]:
    """Turn PyYAML's errors about `text` into a ValueError of one sentence, with the line if it is known."""
    try:
        try:
            yield
        except (yaml.scanner.ScannerError, yaml.parser.ParserError):
            # PyYAML's own parser is much slower than libyaml, but its errors say what it found. So parse again
            # with that parser, to raise its error instead.
            settings_yaml.check_size(text, yaml.SafeLoader)
            raise
    except yaml.MarkedYAMLError as error:
        where = f"line {error.problem_mark.line + 1}: " if error.problem_mark else ""
        raise ValueError(f"{where}{error.problem or error.context}") from error
    except yaml.reader.ReaderError as error:
        line = text.encode().count(b"\n", 0, error.position) + 1
        raise ValueError(f"line {line}: has the character {error.character:#x}, which YAML does not allow") from error
    except yaml.YAMLError as error:
        raise ValueError(str(error)) from error


def _duplicates(node: yaml.Node, path: str, seen: set[int]) -> Iterator[tuple[str, int]]:
    """Yield the path and the line of each key that its map has already. `seen` has the ids of the visited nodes."""
    if id(node) in seen:  # an alias, already checked at its anchor
        return
    seen.add(id(node))
    if isinstance(node, yaml.SequenceNode):
        for index, child in enumerate(node.value):
            yield from _duplicates(child, f"{path}[{index}]", seen)
    elif isinstance(node, yaml.MappingNode):
        names: set[str] = set()
        for key, value in node.value:
            key_path = f"{path}.{key.value}" if path else str(key.value)
            if isinstance(key, yaml.ScalarNode) and key.value in names:
                yield key_path, key.start_mark.line + 1
            names.add(str(key.value))
            yield from _duplicates(value, key_path, seen)
