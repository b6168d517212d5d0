"""Reads the syntax tree of a parsed CEL expression for `cel_cost`, and rewrites lookups of domains for `cel`.

A domain is the first part of an attribute's name: `gpu.example.com` in `device.attributes["gpu.example.com"].model`.

The library offers the tree only as a serialized `cel.expr.ParsedExpr`, and has no Python class for that message. The
field numbers below are those of `cel/expr/syntax.proto`.
"""

import re
from collections import defaultdict
from typing import Any, Final, NamedTuple

from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

_TOKENS: Final = re.compile(
    r"""//[^\n]*|[rR](?P<raw>"{3}|'{3}|["']).*?(?:(?P=raw)|\Z)"""
    r"""|(?P<quote>"{3}|'{3}|["'])(?:\\.|[^\\])*?(?:(?P=quote)|\\?\Z)|\w+|\S""",
    re.DOTALL,
)
"""Matches one token of CEL: a comment, a raw string, a quoted string, a word, or any other single character."""
_MAPS: Final = ("attributes", "capacity")
_OR_EMPTY: Final = ".orValue({})"
_OR_SOME_EMPTY: Final = ".or(optional.of({}))"


class Constant(NamedTuple):
    """A literal. The value is None unless it is a string, bytes, or an integer, which is read as unsigned."""

    value: bytes | int | None


class Name(NamedTuple):
    """A variable, a type, or the namespace of a function."""

    name: str


class CallNode(NamedTuple):
    """A function, operator or field selection. The receiver of a method is its first argument."""

    function: str
    arguments: tuple["Node", ...]


class Collection(NamedTuple):
    """A list, or a map if it has keys. The keys of a protobuf message are None."""

    keys: tuple["Node | None", ...]
    items: tuple["Node", ...]


class Loop(NamedTuple):
    """A comprehension. Macros such as `all` and `map` expand to one, and `cel.bind` to one over an empty list."""

    variable: str
    second_variable: str
    accumulator: str
    over: "Node"
    start: "Node"
    condition: "Node"
    step: "Node"
    result: "Node"


Node = Constant | Name | CallNode | Collection | Loop


def tree_of(serialized: bytes) -> Node:
    """Decode a ParsedExpr that is wrapped in an Any."""
    parsed = _fields(serialized)[2][0]  # Any.value
    return _node(_fields(parsed)[2][0])  # ParsedExpr.expr


def with_lenient_domains(expression: str) -> str:
    """Make `device.attributes[domain]` and `device.capacity[domain]` empty maps for an unknown domain.

    Kubernetes has a type of map for that, and the library has none. So `device.attributes["x"]` is rewritten to
    `device.attributes[?"x"].orValue({})`. The expression must be free of syntax errors.
    """
    for position, text in reversed(_lenient_insertions(expression)):
        expression = expression[:position] + text + expression[position:]
    return expression


def _lenient_insertions(expression: str) -> list[tuple[int, str]]:
    """Return the positions and texts that turn each lookup of a domain into an optional lookup with a default."""
    tokens = [token for token in _TOKENS.finditer(expression) if not token[0].startswith("//")]
    # The padding lets the loop look one token back and several ahead. `words[at]` is the text of `tokens[at - 1]`.
    words = ["", *(token[0] for token in tokens), "", "", "", "", ""]
    aliases: set[str] = set()
    """The variables that `cel.bind` has bound to one of the two maps."""

    def is_map(at: int) -> bool:
        """Whether `words[at]` is the field `attributes` or `capacity`, or a variable that stands for one of them."""
        is_field = words[at - 1] == "."
        return words[at] in (_MAPS if is_field else aliases)

    insertions: list[tuple[int, str]] = []
    # For each bracket that is open, the text to insert after its closing bracket.
    closings: list[str] = []
    for at, token in enumerate(tokens, 1):
        match words[at : at + 3]:
            case ["bind", "(", name]:
                # The last token of the bound value, in `bind(name, device.attributes, ...` or `bind(name, alias, ...`.
                end = at + (6 if words[at + 5] == "." else 4)
                if is_map(end) and words[end + 1] == ",":
                    aliases.add(name)
            case ["[", "?", _] if is_map(at - 1):  # `attributes[?"x"]`, which is optional already
                closings.append(_OR_SOME_EMPTY)
            case ["[", _, _] if is_map(at - 1):  # `attributes["x"]`
                closings.append(_OR_EMPTY)
                insertions.append((token.end(), "?"))
            case ["[", _, _]:
                closings.append("")
            case ["]", _, _]:
                insertions.append((token.end(), closings.pop()))
            case [".", _, "." | "["] if is_map(at - 1):  # a domain without dots can be written as a field
                domain = tokens[at]  # the token after the dot
                insertions += [(token.end(), "?"), (domain.end(), _OR_EMPTY)]
    return insertions


def _node(data: bytes) -> Node:
    """Decode a serialized `cel.expr.Expr`."""
    expression = _fields(data)
    kind = max(expression)  # the only other field is the ID, which has a lower number
    fields = _fields(expression[kind][0])
    match kind:
        case 3:  # const_expr: an int, a uint, a string or bytes
            return Constant(next(iter(fields[3] + fields[4] + fields[6] + fields[7]), None))
        case 4:  # ident_expr
            return Name(_text(fields[1]))
        case 5:  # select_expr: the operand and the field's name
            return CallNode("_._", (_node(fields[1][0]), Constant(fields[2][0])))
        case 6:  # call_expr: the function's name, its receiver and its arguments
            return CallNode(_text(fields[2]).lstrip("."), tuple(map(_node, fields[1] + fields[3])))
        case 7:  # list_expr
            return Collection((), tuple(map(_node, fields[1])))
        case 8:  # struct_expr: a map or a message
            entries = [_fields(entry) for entry in fields[2]]
            # In an entry, field 3 is the key of a map, and field 4 is the value.
            keys = tuple(_node(entry[3][0]) if entry[3] else None for entry in entries)
            return Collection(keys, tuple(_node(entry[4][0]) for entry in entries))
    # The remaining kind is comprehension_expr.
    over, start, condition, step, result = (_node(fields[number][0]) for number in (2, 4, 5, 6, 7))
    variable, second_variable, accumulator = (_text(fields[number]) for number in (1, 8, 3))
    return Loop(variable, second_variable, accumulator, over, start, condition, step, result)


def _fields(data: bytes) -> defaultdict[int, list[Any]]:
    """Decode any protobuf message to its raw values by field number.

    As an `Empty`, all its fields are unknown fields.
    """
    fields = defaultdict(list)
    unknown: Any = UnknownFieldSet(Empty.FromString(data))  # its type stub lacks iteration
    for field in unknown:
        fields[field.field_number].append(field.data)
    return fields


def _text(values: list[bytes]) -> str:
    return b"".join(values).decode()
