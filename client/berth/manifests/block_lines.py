"""Splits one line of block-style YAML, such as `  - name: web`, into its parts, for the fast reader `block_yaml`.

Most lines of a dump repeat, so the results are cached, and each distinct line is parsed once.
"""

import re
from functools import lru_cache
from typing import Any, Final

from berth.manifests.scalars import resolve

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


class UnusualError(Exception):
    """The text needs the full parser. It may be valid."""


@lru_cache(maxsize=2**14)
def parse_line(line: str) -> ParsedLine:
    """Split one line into its parts. Raises UnusualError, also for a key that is not a string, such as `1` or `on`."""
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
