"""Decodes the syntax tree of a CEL expression, for `cel_cost`. A `Node` here is a node of that tree.

The library offers the tree only as a serialized `cel.expr.ParsedExpr`, and has no Python class for that message. So
this module reads the raw protobuf fields. Their numbers are those of `cel/expr/syntax.proto`.
"""

from collections import defaultdict
from typing import Any, Final, NamedTuple

from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

# The field numbers of the message `Expr`, one for each kind of expression. Any other kind is a comprehension.
_CONSTANT: Final = 3
_IDENTIFIER: Final = 4
_SELECTION: Final = 5
_CALL: Final = 6
_LIST: Final = 7
_MAP_OR_MESSAGE: Final = 8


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
    """The list or map to loop over."""
    start: "Node"
    """The first value of the accumulator."""
    condition: "Node"
    step: "Node"
    """Computes the next value of the accumulator in each round."""
    result: "Node"


Node = Constant | Name | CallNode | Collection | Loop


def tree_of(serialized: bytes) -> Node:
    """Decode a ParsedExpr that is wrapped in an Any."""
    parsed_expression = _RawMessage(serialized).value(2)  # Any.value
    root = _RawMessage(parsed_expression).value(2)  # ParsedExpr.expr
    return _decode_node(root)


def _decode_node(data: bytes) -> Node:
    """Decode a serialized `Expr`."""
    expression = _RawMessage(data)
    kind = max(expression.fields)  # the only other field is the ID, which has a lower number
    message = _RawMessage(expression.value(kind))
    if kind == _CONSTANT:
        return _decode_constant(message)
    if kind == _IDENTIFIER:
        return Name(name=message.text(1))
    if kind == _SELECTION:
        operand = _decode_node(message.value(1))
        field_name = Constant(message.value(2))
        return CallNode("_._", (operand, field_name))
    if kind == _CALL:
        receiver = message.fields[1]  # empty unless the function is a method
        arguments = message.fields[3]
        function = message.text(2).lstrip(".")
        return CallNode(function, tuple(map(_decode_node, receiver + arguments)))
    if kind == _LIST:
        items = message.fields[1]
        return Collection(keys=(), items=tuple(map(_decode_node, items)))
    if kind == _MAP_OR_MESSAGE:
        return _decode_map_or_message(message)
    return _decode_loop(message)


def _decode_constant(message: "_RawMessage") -> Constant:
    for number in (3, 4, 6, 7):  # an int, a uint, a string, bytes
        if message.fields[number]:
            return Constant(message.value(number))
    return Constant(None)


def _decode_map_or_message(message: "_RawMessage") -> Collection:
    keys: list[Node | None] = []
    values = []
    for raw_entry in message.fields[2]:
        entry = _RawMessage(raw_entry)
        map_key = entry.fields[3]  # empty in the entry of a message
        keys.append(_decode_node(map_key[0]) if map_key else None)
        values.append(_decode_node(entry.value(4)))
    return Collection(tuple(keys), tuple(values))


def _decode_loop(message: "_RawMessage") -> Loop:
    return Loop(
        variable=message.text(1),
        second_variable=message.text(8),
        accumulator=message.text(3),
        over=_decode_node(message.value(2)),
        start=_decode_node(message.value(4)),
        condition=_decode_node(message.value(5)),
        step=_decode_node(message.value(6)),
        result=_decode_node(message.value(7)),
    )


class _RawMessage:
    """Any protobuf message, with its undecoded values by field number."""

    def __init__(self, data: bytes) -> None:
        self.fields: defaultdict[int, list[Any]] = defaultdict(list)
        # `Empty` declares no fields, so it keeps all of them as unknown fields.
        unknown_fields: Any = UnknownFieldSet(Empty.FromString(data))  # its type stub lacks iteration
        for field in unknown_fields:
            self.fields[field.field_number].append(field.data)

    def value(self, number: int) -> Any:
        """Return the value of a field that must be set."""
        return self.fields[number][0]

    def text(self, number: int) -> str:
        """Return a string field, or "" if it is not set."""
        return b"".join(self.fields[number]).decode()
