"""A fast reader of the block-style YAML that kubectl prints, for large files.

Most lines of a dump repeat, so each distinct line is parsed once. Whatever is not one plain `key: value` or `- value`
on one line goes to `yaml_value`, so both readers give equal results. If the layout is unusual in any way, this reader
gives up, and the caller uses `yaml_value` for the whole text.
"""

import re
from functools import lru_cache
from typing import Any, Final

from berth.manifests.faults import UnreadableError
from berth.manifests.scalars import resolve
from berth.manifests.yaml_values import Aliases, yaml_value

_WORD: Final = r"[\w/.](?:[\w/.@=+,()-]|:(?=[\w/{])|(?<=:)\{[!-~]*\}(?=:))*"
"""The pattern of an unquoted word in which no character has a special meaning in YAML, such as `nginx:1.27`."""
_LINE: Final = re.compile(
    rf"( *)(- )?(?:({_WORD}):(?: |\Z))?"
    rf"(?:({_WORD}(?: {_WORD})*)|\"([ !#-\[\]-~]*)\"|'([ -&(-~]*)'|(\{{\}}|\[\])|([ -~]*))",
    re.ASCII,
)
"""Matches one line. Its groups are the indentation, the dash, the key, and then one for each form of value.

The forms are plain words, double quotes, single quotes, `{}` or `[]`, and anything else.
"""
_LONGEST_KEY: Final = 1000
_MOST_INDENT: Final = 200
_NESTED: Final = object()
"""Stands for a value that is on the following lines, or is null."""
_COMPLEX: Final = object()
"""Stands for a value that needs the full parser, such as a block scalar or a string with escapes."""
_END: Final = "end"
"""Stands after the last line. It is not indented, so it continues no value."""
_Line = tuple[int, bool, str | None, Any]
"""The column of the key or value, whether a dash precedes it, the key, and the value."""


class UnusualError(Exception):
    """The text needs the full parser. It may be valid."""


@lru_cache(maxsize=2**14)
def _parsed(line: str) -> _Line:
    """Split one line into its parts. Raises UnusualError, also for a key that is not a string, such as `1` or `on`."""
    whole = _LINE.fullmatch(line)
    # If only the start of the line matches, the dash and the key are still known, and the value is complex.
    match = whole or _LINE.match(line)
    assert match is not None
    spaces, dash, key = match.groups()[:3]
    if not (key or dash) or len(spaces) > _MOST_INDENT:
        raise UnusualError
    if key is not None and (len(key) > _LONGEST_KEY or resolve(key) != key):
        raise UnusualError
    value = _COMPLEX if whole is None else _value_of(whole)
    indentation = len(spaces) + 2 if dash else len(spaces)
    return indentation, bool(dash), key, value


def _value_of(line: re.Match[str]) -> Any:
    """Return the scalar of a line, `dict` for `{}`, `list` for `[]`, or else _NESTED or _COMPLEX."""
    _, _, key, plain, double, single, empty, other = line.groups()
    if plain is not None:
        return resolve(plain)
    if empty is not None:
        return dict if empty == "{}" else list
    if other is not None:
        is_bare_key = key is not None and not other  # such as `metadata:`
        return _NESTED if is_bare_key else _COMPLEX
    return single if double is None else double


def block_value(text: str, aliases: Aliases | None = None) -> Any:
    """Return the mapping or sequence in `text`, which starts in the first column. Raises UnusualError."""
    try:
        return _read(text.removesuffix("\n").split("\n"), aliases, ends_line=text.endswith("\n"))
    except UnreadableError:
        raise UnusualError from None


def _read(lines: list[str], aliases: Aliases | None, *, ends_line: bool) -> Any:
    """Build the value in one loop, because a call for each line would double the time.

    Each mapping and sequence has a *level*, which grows with its nesting. A mapping's level is twice the column of its
    keys. A sequence's level is twice the column of its dashes plus one, because kubectl puts the dashes in the same
    column as the key that has the sequence. For each line:

    1. If the line before was a key without a value, and this line is deeper, open a container as that key's value.
    2. If this line is shallower than the open container, close containers until the levels are equal.
    3. If the line is `- key: ...`, open a mapping as the next entry of the sequence.
    4. Store the line's value. A complex value, or one that continues on further lines, goes to the full parser.

    `ends_line` says whether the text ended with a newline, which is part of a block scalar at its end.
    """
    root: dict[Any, Any] = {}
    stack: list[tuple[int, Any]] = []
    # `into` is the open container, at `level`. `stack` has the (level, container) of those around it.
    level = -1
    into = root
    # The (mapping, key) whose value may begin on the next line. The whole document is the value of root[None].
    pending: tuple[Any, Any] | None = root, None
    number = 0
    count = len(lines)
    lines = [*lines, _END]
    while number < count:
        column, has_dash, key, value = _parsed(lines[number])
        start = number
        number = number + 1
        # `column` is two past the dash, so this is twice the dash's column plus one.
        line_level = 2 * column - 3 if has_dash else 2 * column
        if pending is not None and line_level > level:
            stack.append((level, into))
            level = line_level
            parent, parent_key = pending
            into = [] if has_dash else {}  # type: ignore[assignment]
            parent[parent_key] = into
        if line_level != level:
            level, into = _closed_up_to(line_level, level, stack)
        pending = None
        if has_dash and key is not None:
            stack.append((level, into))
            entry: dict[Any, Any] = {}
            into.append(entry)  # type: ignore[attr-defined]
            into = entry
            level = 2 * column
        if value is _NESTED:
            value = None
            pending = (into, key)
        elif type(value) is type:  # `dict` or `list`: the lines are cached, so each `{}` and `[]` needs a new container
            value = value()
        # The second test finds a value that may continue: the next line is empty, or is indented deeper than
        # `level // 2`, which is the column of the open container.
        elif value is _COMPLEX or lines[number][: level // 2 + 1] in (" " * (level // 2 + 1), ""):
            number = _end_of_value(lines, number, level)
            is_ended = ends_line or number < count
            value = _complex(lines[start:number], aliases, ends_line=is_ended, is_keyed=key is not None)
        if key is None:
            into.append(value)  # type: ignore[attr-defined]
        elif key in into:  # the full parser reports a duplicate key with both its lines
            raise UnusualError
        else:
            into[key] = value
    return root[None]


def _closed_up_to(wanted: int, level: int, stack: list[tuple[int, Any]]) -> tuple[int, Any]:
    """Close the containers that are deeper than `wanted`, and return the level and the container that is open then."""
    container = None
    while wanted < level:
        level, container = stack.pop()
    if wanted != level:
        raise UnusualError
    return level, container


def _end_of_value(lines: list[str], number: int, level: int) -> int:
    """Return the number of the first line from `number` on that is neither empty nor indented deeper than `level`."""
    deeper = " " * (level // 2 + 1)
    while lines[number].startswith(deeper) or not lines[number]:
        number += 1
    return number


def _complex(lines: list[str], aliases: Aliases | None, *, ends_line: bool, is_keyed: bool) -> Any:
    """Parse the lines of one entry with the full parser, and return its value without the dash or key around it."""
    ending = "\n" if ends_line else ""
    parsed = yaml_value("\n".join(lines) + ending, aliases)
    if isinstance(parsed, list) and len(parsed) == 1:
        if not is_keyed:
            return parsed[0]
        parsed = parsed[0]
    if not (is_keyed and isinstance(parsed, dict) and len(parsed) == 1):
        raise UnusualError
    return next(iter(parsed.values()))
