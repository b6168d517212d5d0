"""Rewrites a CEL selector so that an unknown attribute domain is an empty map, as in Kubernetes, and not an error.

An attribute's name begins with a DNS domain: `gpu.example.com` in `device.attributes["gpu.example.com"].model`.
Kubernetes has a special type of map for `device.attributes` and `device.capacity`, and the CEL library has none. So
each lookup of a domain becomes an optional lookup with a default:

    device.attributes["x"]     becomes  device.attributes[?"x"].orValue({})
    device.attributes[?"x"]    becomes  device.attributes[?"x"].or(optional.of({}))
    device.attributes.x.model  becomes  device.attributes.?x.orValue({}).model
"""

import re
from typing import Final, NamedTuple

_COMMENT: Final = r"//[^\n]*"
_RAW_STRING: Final = r"""[rR](?P<raw>"{3}|'{3}|["']).*?(?:(?P=raw)|\Z)"""
_QUOTED_STRING: Final = r"""(?P<quote>"{3}|'{3}|["'])(?:\\.|[^\\])*?(?:(?P=quote)|\\?\Z)"""
_TOKENS: Final = re.compile(rf"{_COMMENT}|{_RAW_STRING}|{_QUOTED_STRING}|\w+|\S", re.DOTALL)
"""Matches one token of CEL: a comment, a string, a word, or any other single character."""

_DOMAIN_MAPS: Final = ("attributes", "capacity")
_OR_EMPTY: Final = ".orValue({})"
_OR_OPTIONAL_EMPTY: Final = ".or(optional.of({}))"


class _Insertion(NamedTuple):
    position: int
    text: str


def with_lenient_domains(expression: str) -> str:
    """Rewrite each lookup of a domain. The expression must be free of syntax errors."""
    insertions = _DomainScanner(expression).scan()
    rewritten = expression
    for position, text in reversed(insertions):  # from the end, so that the earlier positions stay valid
        rewritten = rewritten[:position] + text + rewritten[position:]
    return rewritten


class _DomainScanner:
    """Reads the tokens of an expression once, and collects the texts to insert. `at` is the index of a token."""

    def __init__(self, expression: str) -> None:
        self._tokens = [token for token in _TOKENS.finditer(expression) if not token.group().startswith("//")]
        self._insertions: list[_Insertion] = []
        self._aliases: set[str] = set()
        """The variables that `cel.bind` has bound to a map of domains."""
        self._bracket_suffixes: list[str] = []
        """For each bracket that is open, the text to insert after its closing bracket."""

    def scan(self) -> list[_Insertion]:
        for at, token in enumerate(self._tokens):
            match token.group():
                case "bind" if self._text(at + 1) == "(":
                    self._note_alias(name_at=at + 2)
                case "[":
                    self._open_bracket(at)
                case "]":
                    self._insert_after(at, self._bracket_suffixes.pop())
                case "." if self._is_domain_map(at - 1) and self._text(at + 2) in (".", "["):
                    # A domain without dots can be written as a field, which is the token after this dot.
                    self._insert_after(at, "?")
                    self._insert_after(at + 1, _OR_EMPTY)
        return self._insertions

    def _note_alias(self, name_at: int) -> None:
        """Remember `name` in `bind(name, device.attributes, ...)`, and in `bind(name, other_alias, ...)`."""
        value_start = name_at + 2  # after the comma
        is_field = self._text(value_start + 1) == "."
        value_end = value_start + 2 if is_field else value_start
        if self._is_domain_map(value_end) and self._text(value_end + 1) == ",":
            self._aliases.add(self._text(name_at))

    def _open_bracket(self, at: int) -> None:
        if not self._is_domain_map(at - 1):
            self._bracket_suffixes.append("")
        elif self._text(at + 1) == "?":  # the lookup is optional already
            self._bracket_suffixes.append(_OR_OPTIONAL_EMPTY)
        else:
            self._insert_after(at, "?")
            self._bracket_suffixes.append(_OR_EMPTY)

    def _is_domain_map(self, at: int) -> bool:
        """Whether the token is the field `attributes` or `capacity`, or a variable that stands for one of them."""
        is_field = self._text(at - 1) == "."
        if is_field:
            return self._text(at) in _DOMAIN_MAPS
        return self._text(at) in self._aliases

    def _text(self, at: int) -> str:
        """Return the text of a token, or "" beyond either end of the expression."""
        if 0 <= at < len(self._tokens):
            return self._tokens[at].group()
        return ""

    def _insert_after(self, at: int, text: str) -> None:
        self._insertions.append(_Insertion(self._tokens[at].end(), text))
