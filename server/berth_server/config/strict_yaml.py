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


def _strict_resolvers() -> dict[Any, Any]:
    """Return PyYAML's table that gives unquoted values their type, without the entries for `yes`, `off` and dates.

    For each first character of a value, the table lists the tags that the value may get, each with its pattern.
    """
    table = {}
    for first_character, resolvers in yaml.SafeLoader.yaml_implicit_resolvers.items():
        table[first_character] = [(tag, pattern) for tag, pattern in resolvers if _may_get_tag(first_character, tag)]
    return table


def _may_get_tag(first_character: str, tag: str) -> bool:
    if tag == _BOOL:
        return first_character in "tTfF"  # only `true` and `false`
    return tag != _TIMESTAMP


class _Loader(settings_yaml.Loader):
    """The safe loader with the booleans of YAML 1.2 and without timestamps."""

    yaml_implicit_resolvers = _strict_resolvers()

    def construct_document(self, node: yaml.Node) -> Any:
        """Construct the document, unless it has a key twice."""
        _check_for_duplicate_keys(node, path="", visited_ids=set())
        return super().construct_document(node)


def load_yaml(text: str) -> Any:
    """Return the one document in `text`, or None if it is empty. Raises ValueError that names the line or the path."""
    with _errors_as_sentences(text):
        return settings_yaml.load_yaml(text, _Loader)


def load_yaml_documents(text: str) -> list[Any]:
    """Return all documents in `text`. Raises ValueError as `load_yaml` does."""
    with _errors_as_sentences(text):
        settings_yaml.check_size(text)
        return list(yaml.load_all(text, _Loader))


@contextmanager
def _errors_as_sentences(text: str) -> Iterator[None]:
    """Turn PyYAML's errors about `text` into a ValueError of one sentence, with the line if it is known."""
    try:
        with _detailed_syntax_errors(text):
            yield
    except yaml.MarkedYAMLError as error:
        where = f"line {error.problem_mark.line + 1}: " if error.problem_mark else ""
        raise ValueError(f"{where}{error.problem or error.context}") from error
    except yaml.reader.ReaderError as error:
        line = text.encode().count(b"\n", 0, error.position) + 1
        raise ValueError(f"line {line}: has the character {error.character:#x}, which YAML does not allow") from error
    except yaml.YAMLError as error:
        raise ValueError(str(error)) from error


@contextmanager
def _detailed_syntax_errors(text: str) -> Iterator[None]:
    """After a syntax error, parse `text` again with PyYAML's own parser, and raise that parser's error instead.

    That parser is much slower than libyaml, but its errors say what it found.
    """
    try:
        yield
    except (yaml.scanner.ScannerError, yaml.parser.ParserError):
        settings_yaml.check_size(text, yaml.SafeLoader)  # this check parses the whole text
        raise


def _check_for_duplicate_keys(node: yaml.Node, path: str, visited_ids: set[int]) -> None:
    """Raise YAMLError for the first key that its map has already. `path` leads to `node`, such as `profiles[0]`."""
    if id(node) in visited_ids:  # an alias, already checked at its anchor
        return
    visited_ids.add(id(node))

    if isinstance(node, yaml.SequenceNode):
        for index, child in enumerate(node.value):
            _check_for_duplicate_keys(child, f"{path}[{index}]", visited_ids)
    elif isinstance(node, yaml.MappingNode):
        names: set[str] = set()
        for key, value in node.value:
            name = str(key.value)
            key_path = f"{path}.{name}" if path else name
            if isinstance(key, yaml.ScalarNode) and name in names:
                raise yaml.YAMLError(f"{key_path}: is given twice, again in line {key.start_mark.line + 1}")
            names.add(name)
            _check_for_duplicate_keys(value, key_path, visited_ids)
