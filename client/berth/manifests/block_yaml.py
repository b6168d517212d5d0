"""A fast reader of the block-style YAML that kubectl prints, for large files.

`parse_line` parses each line, and `block_value` nests the lines by their indentation. Whatever is not one plain
`key: value` or `- value` on one line goes to the full parser, `yaml_value`, so both readers give equal results. If the
layout is unusual in any way, this reader gives up, and the caller uses `yaml_value` for the whole text.

Each mapping and sequence has a depth, which grows with its nesting. The column alone would not do, because kubectl
puts the dashes of a sequence in the same column as the key that has the sequence. So a mapping's depth is twice the
column of its keys, and a sequence's depth is twice the column of its dashes plus one:

    spec:              a key of the mapping at depth 0
      containers:      a key of the mapping at depth 4
      - name: web      an entry of the sequence at depth 5, which opens a mapping at depth 8
        image: nginx   a key of the mapping at depth 8
      nodeName: a      a key at depth 4 again, which closes the depths 8 and 5
"""

import re
from functools import lru_cache
from typing import Any, Final

from berth.manifests.faults import UnreadableError
from berth.manifests.scalars import resolve
from berth.manifests.yaml_values import AliasBudget, yaml_value

_END: Final = "end"
"""Stands after the last line. It is not indented, so it continues no value."""
_ABOVE_ALL_DEPTHS: Final = -1
"""The depth around the whole document. Even a line in the first column is deeper."""


class UnusualError(Exception):
    """The text needs the full parser. It may be valid."""


def block_value(text: str, aliases: AliasBudget | None = None) -> Any:
    """Return the mapping or sequence in `text`, which starts in the first column. Raises UnusualError."""
    lines = text.removesuffix("\n").split("\n")
    try:
        return _build_document(lines, aliases, ends_with_newline=text.endswith("\n"))
    except UnreadableError:
        raise UnusualError from None


def _build_document(lines: list[str], aliases: AliasBudget | None, *, ends_with_newline: bool) -> Any:
    """Build the value in one loop, because a call for each line would double the time.

    `ends_with_newline` says whether the text ended with a newline, which is part of a block scalar at its end.
    """
    root: dict[Any, Any] = {}  # the whole document becomes the value of root[None]
    container: Any = root  # the open mapping or sequence
    depth = _ABOVE_ALL_DEPTHS  # the depth of `container`
    outer_containers: list[tuple[int, Any]] = []  # the (depth, container) of those around it
    key_without_value: tuple[Any, Any] | None = root, None  # a (mapping, key) whose value may begin on the next line

    line_count = len(lines)
    lines = [*lines, _END]
    next_line = 0
    while next_line < line_count:
        this_line = next_line
        next_line += 1
        column, has_dash, key, value = parse_line(lines[this_line])
        # `column` is two past the dash, so this is twice the dash's column plus one.
        line_depth = 2 * column - 3 if has_dash else 2 * column

        # 1. Open a container as the value of the key on the line before.
        if key_without_value is not None and line_depth > depth:
            outer_containers.append((depth, container))
            container = [] if has_dash else {}
            depth = line_depth
            parent, parent_key = key_without_value
            parent[parent_key] = container
        key_without_value = None

        # 2. Close the containers that are deeper than this line.
        if line_depth != depth:
            depth, container = _close_containers(line_depth, depth, outer_containers)

        # 3. Open a mapping for `- key: ...`.
        if has_dash and key is not None:
            outer_containers.append((depth, container))
            entry: dict[Any, Any] = {}
            container.append(entry)
            container = entry
            depth = 2 * column

        # 4. Find the line's value, and store it.
        if value is NO_VALUE_ON_LINE:
            value = None
            key_without_value = (container, key)
        elif type(value) is type:  # `dict` or `list`: the lines are cached, so each `{}` and `[]` needs a new container
            value = value()
        else:
            # A value may go on in the next line if that line is empty, or is indented beyond this line's key or dash.
            deeper_column = depth // 2 + 1
            start_of_next_line = lines[next_line][:deeper_column]
            may_continue = start_of_next_line in (" " * deeper_column, "")
            if value is NEEDS_FULL_PARSER or may_continue:
                next_line = _end_of_value(lines, next_line, deeper_column)
                has_final_newline = ends_with_newline or next_line < line_count
                value = _parse_with_full_parser(
                    lines[this_line:next_line], aliases, ends_with_newline=has_final_newline, has_key=key is not None
                )

        if key is None:
            container.append(value)
        elif key in container:  # the full parser reports a duplicate key with both its lines
            raise UnusualError
        else:
            container[key] = value
    return root[None]


def _close_containers(wanted_depth: int, depth: int, outer_containers: list[tuple[int, Any]]) -> tuple[int, Any]:
    """Close the containers that are deeper than `wanted_depth`. Return the depth and container that is then open.

    `depth` is that of the container which is open now. The containers around it are popped from `outer_containers`.
    """
    container = None
    while wanted_depth < depth:
        depth, container = outer_containers.pop()
    if wanted_depth != depth:
        raise UnusualError
    return depth, container


def _end_of_value(lines: list[str], first_line: int, deeper_column: int) -> int:
    """Return the index of the first line from `first_line` on that is neither empty nor indented to `deeper_column`."""
    indentation = " " * deeper_column
    index = first_line
    while lines[index].startswith(indentation) or not lines[index]:
        index += 1
    return index


def _parse_with_full_parser(
    lines: list[str], aliases: AliasBudget | None, *, ends_with_newline: bool, has_key: bool
) -> Any:
    """Parse the lines of one entry, and return its value without the dash or key around it."""
    ending = "\n" if ends_with_newline else ""
    parsed = yaml_value("\n".join(lines) + ending, aliases)

    has_dash = isinstance(parsed, list) and len(parsed) == 1
    after_dash = parsed[0] if has_dash else parsed
    if has_dash and not has_key:
        return after_dash
    if has_key and isinstance(after_dash, dict) and len(after_dash) == 1:
        (value,) = after_dash.values()
        return value
    raise UnusualError


# --- one line ---------------------------------------------------------------------------------------------------------

NO_VALUE_ON_LINE: Final = object()
"""Stands for a value that is on the following lines, or is null."""
NEEDS_FULL_PARSER: Final = object()
"""Stands for a value that needs the full parser, such as a block scalar or a string with escapes."""
ParsedLine = tuple[int, bool, str | None, Any]
"""The column of the key or value, whether a dash precedes it, the key, and the value. A plain tuple unpacks fastest.

For example, `  - name: web` is `(4, True, "name", "web")`, and `- 5` is `(2, True, None, 5)`. In place of a scalar, the
value may be one of the two markers above, or the class `dict` for `{}` or `list` for `[]`. A result is cached and
shared, so it cannot hold a container that the reader's caller may change.
"""

# An unquoted word in which no character has a special meaning in YAML, such as `nginx:1.27`.
_WORD: Final = (
    r"[\w/.]"
    r"(?:[\w/.@=+,()-]"
    r"|:(?=[\w/{])"  # a colon inside the word
    r"|(?<=:)\{[!-~]*\}(?=:)"  # braces between two colons, as in the key `k:{"name":"web"}:` of managedFields
    r")*"
)
_LINE: Final = re.compile(
    r"(?P<indentation> *)"
    r"(?P<dash>- )?"
    rf"(?:(?P<key>{_WORD}):(?: |\Z))?"
    # The value has one of these forms:
    rf"(?:(?P<plain>{_WORD}(?: {_WORD})*)"
    r'|"(?P<double_quoted>[ !#-\[\]-~]*)"'  # printable ASCII without a double quote or a backslash
    r"|'(?P<single_quoted>[ -&(-~]*)'"  # printable ASCII without a single quote
    r"|(?P<empty_container>\{\}|\[\])"
    r"|(?P<other>[ -~]*))",
    re.ASCII,
)
# A line with a longer key, or with a deeper indentation, is left to the full parser.
_LONGEST_KEY: Final = 1000
_MOST_INDENT: Final = 200


@lru_cache(maxsize=2**14)
def parse_line(line: str) -> ParsedLine:
    """Split one line into its parts. Raises UnusualError, also for a key that is not a string, such as `1` or `on`.

    Most lines of a dump repeat, so the results are cached, and each distinct line is parsed once.
    """
    full_match = _LINE.fullmatch(line)
    # If only the start of the line matches, the dash and the key are still known, and the value is not.
    match = full_match or _LINE.match(line)
    assert match is not None
    indentation, dash, key = match.group("indentation", "dash", "key")

    if not (key or dash) or len(indentation) > _MOST_INDENT:
        raise UnusualError
    if key is not None and (len(key) > _LONGEST_KEY or resolve(key) != key):
        raise UnusualError

    column = len(indentation) + len(dash) if dash else len(indentation)
    value = NEEDS_FULL_PARSER if full_match is None else _value_of(full_match)
    return column, bool(dash), key, value


def _value_of(line: re.Match[str]) -> Any:
    """Return the scalar of a line, `dict` for `{}`, `list` for `[]`, or else NO_VALUE_ON_LINE or NEEDS_FULL_PARSER."""
    _indentation, _dash, key, plain, double_quoted, single_quoted, empty_container, other = line.groups()
    if plain is not None:
        return resolve(plain)
    if double_quoted is not None:
        return double_quoted
    if single_quoted is not None:
        return single_quoted
    if empty_container is not None:
        return dict if empty_container == "{}" else list
    is_bare_key = key is not None and not other  # such as `metadata:`
    return NO_VALUE_ON_LINE if is_bare_key else NEEDS_FULL_PARSER
