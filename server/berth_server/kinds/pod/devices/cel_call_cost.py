"""Estimates the cost of one call of a CEL function from the sizes of its arguments.

`cel_cost` walks an expression and asks here about each call. Work is counted in steps of about 0.1 microseconds. The
plain numbers in the formulas are rough factors for how much slower an operation is than copying its argument.

The formulas read these upper bounds of a `ValueSize`:

    text      the bytes of a string           weight    the steps to copy or compare the whole value
    count     the entries of a list or map    values    the value itself, and its keys and items at all depths
    number    the value of an integer         pattern   a string's instructions as a regular expression, beyond `text`

A result of NO_SIZE has no content. `unknown_scalar` also covers any number, such as the index that a search returns.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from math import inf
from typing import Final, NamedTuple

PYTHON_CALL_STEPS: Final = 150
"""The steps of calling a function that Berth implements in Python."""
PYTHON_VALUE_STEPS: Final = 60
"""The steps that it takes to pass one item of a list or map to Python. A quantity is the most expensive."""
_MAX_QUANTITY_LENGTH: Final = 200
"""The length of the longest canonical form of a quantity."""
_MAX_NUMBER_LENGTH: Final = 1400
"""The length of the longest number that `format` can print."""

MAP_INSERT: Final = "cel.@mapInsert"
"""The internal function to which the macros `transformMap` and `transformMapEntry` expand."""

# CEL's functions and operators, grouped by how they are charged. In a name such as `_&&_`, `_` stands for an operand.
_CHOICES: Final = {"_?_:_", "dyn", "of", "ofNonZeroValue", "value", "or", "orValue"}
"""The functions that return one of their arguments."""
_PREDICATES: Final = {"_&&_", "_||_", "!_", "@not_strictly_false", "_==_", "_!=_", "_<_", "_<=_", "_>_", "_>=_", "@in"}
_SEARCHES: Final = {"contains", "includes", "indexOf", "lastIndexOf", "equivalent", "intersects"}
_LIST_SUMMARIES: Final = {"sum", "min", "max", "isSorted"}
_SORTS: Final = {"distinct", "sort", "@sortByAssociatedKeys"}
REGEX_FUNCTIONS: Final = {"find", "findAll", "regex.extract", "regex.extractAll", "regex.replace"}
_MAKE_QUANTITIES: Final = {"quantity", "semver", "add", "sub"}
_READ_QUANTITIES: Final = {
    *("isQuantity", "sign", "asInteger", "isInteger", "asApproximateFloat"),
    *("isSemver", "major", "minor", "patch", "compareTo", "isGreaterThan", "isLessThan"),
}


@dataclass(slots=True)
class ValueSize:
    """Upper bounds of a value, whatever its type is. An optional has the size of its content.

    The estimate does not know the type of a value, so one record has the bounds for all types. For example, the list
    `["ab", "cde"]` has the `count` 2, and an `item` whose `text` is 3.
    """

    text: float = 0
    """The bytes of a string."""
    count: float = 0
    """The entries of a list or map."""
    key: "ValueSize | None" = None
    """The size of the largest key of a map."""
    item: "ValueSize | None" = None
    """The size of the largest item of a list, or value of a map."""
    number: float = 0
    """The value of an integer."""
    pattern: float = 0
    """The instructions of a string as a regular expression, or 0 if they are proportional to its length."""
    weight: float = field(init=False)
    """The steps that it takes to copy or compare the whole value."""
    values: float = field(init=False)
    """The number of keys and items at all depths, and the value itself."""

    def __post_init__(self) -> None:
        parts = [part for part in (self.key, self.item) if part is not None]
        self.weight = 1 + self.text / 4 + self.count * sum(part.weight for part in parts)
        self.values = 1 + self.count * sum(part.values for part in parts)


NO_SIZE: Final = ValueSize()
"""The size of a value that has no content, such as a bool."""


class CallCost(NamedTuple):
    """The estimate for one call."""

    result: ValueSize
    extra_steps: float = 0
    """The steps beyond reading the arguments and writing the result."""


def estimate_call(function: str, arguments: Sequence[ValueSize]) -> CallCost:
    """Estimate a call from the sizes of its arguments. The receiver of a method is its first argument."""
    first, _, _ = _first_three(arguments)
    if function in _CHOICES:
        return CallCost(covering_size(arguments))
    if function in _PREDICATES:
        return CallCost(NO_SIZE)
    if function in _SEARCHES:
        return _estimate_search(function, arguments)
    if function == "matches" or function in REGEX_FUNCTIONS:
        return _estimate_regex_call(function, arguments)
    if function in _MAKE_QUANTITIES or function in _READ_QUANTITIES:
        return _estimate_quantity_call(function, arguments)
    if function in _LIST_SUMMARIES:
        item_or_number = covering_size([first.item, unknown_scalar()])
        return CallCost(item_or_number, PYTHON_CALL_STEPS + 30 * first.weight)
    if function in _SORTS:
        total_weight = sum(size.weight for size in arguments)
        return CallCost(covering_size(arguments), first.count * total_weight)
    if function.startswith("get"):  # a part of a timestamp, for which the library may load a time zone
        return CallCost(unknown_scalar(), 10 * PYTHON_CALL_STEPS)
    return _estimate_string_call(function, arguments) or CallCost(_result_of_linear_call(function, arguments))


def _first_three(arguments: Sequence[ValueSize]) -> list[ValueSize]:
    """Return three sizes, also for a function that has fewer arguments."""
    return [*arguments, NO_SIZE, NO_SIZE, NO_SIZE][:3]


def _estimate_search(function: str, arguments: Sequence[ValueSize]) -> CallCost:
    """Estimate a function that may compare each part of one argument with each part of another."""
    container, wanted, _ = _first_three(arguments)
    weights = [size.weight for size in arguments]
    weight_of_wanted = sum(weights[1:])  # all arguments after the container
    steps = weight_of_wanted * max(weights)  # at worst, they are compared at each position of the largest argument

    # `includes`, and a search in a list, are implemented in Python. A search in a string is not.
    searches_list = function in ("indexOf", "lastIndexOf") and container.count
    if function == "includes" or searches_list:
        steps += PYTHON_CALL_STEPS + PYTHON_VALUE_STEPS * (container.values + wanted.values)
    return CallCost(unknown_scalar(), steps)


def _estimate_regex_call(function: str, arguments: Sequence[ValueSize]) -> CallCost:
    string, regex, replacement = _first_three(arguments)
    # The library compiles the regular expression for every call.
    instructions = regex.pattern + regex.text
    steps_of_one_match = 100 + instructions * (12 + string.text / 8)
    if function == "matches":
        return CallCost(NO_SIZE, steps_of_one_match)

    scans = 1 + string.text / 64  # every match may scan the rest of the text again
    steps = PYTHON_CALL_STEPS + steps_of_one_match * scans + 10 * string.text
    if function == "regex.replace":
        # The second copy also covers references to groups, such as `\1`, which insert parts of the string.
        return CallCost(_size_after_replacing(string, replacement, copies_per_position=2), steps)
    return CallCost(_size_of_substrings(string), steps)


def _estimate_quantity_call(function: str, arguments: Sequence[ValueSize]) -> CallCost:
    """Estimate a function on quantities or versions."""
    # Parsing a long version in Python takes far longer than copying it.
    excess_text = sum(max(size.text - _MAX_QUANTITY_LENGTH, 0) for size in arguments)
    steps = PYTHON_CALL_STEPS + 10 * excess_text
    if function in _READ_QUANTITIES:
        return CallCost(unknown_scalar(), steps)

    first, _, _ = _first_three(arguments)
    normalized_text = first.text + 4  # normalizing can add 4 characters to a version, as from `1` to `1.0.0`
    return CallCost(unknown_scalar(max(normalized_text, _MAX_QUANTITY_LENGTH)), steps)


def _estimate_string_call(function: str, arguments: Sequence[ValueSize]) -> CallCost | None:
    """Estimate a function that builds strings. Return None for any other function."""
    first, second, third = _first_three(arguments)
    match function:
        case "replace":
            result = _size_after_replacing(first, replacement=third, copies_per_position=1)
            return CallCost(result, first.weight * second.weight)
        case "split":
            return CallCost(_size_of_substrings(first), first.weight * second.weight)
        case "join":
            item = first.item or NO_SIZE
            return CallCost(unknown_scalar(first.count * (item.text + second.text)))
        case "format":
            return CallCost(unknown_scalar(first.text + _MAX_NUMBER_LENGTH * second.weight))
        case "string" | "quote":
            # An escape lengthens a character, and a number or a time becomes a short text.
            return CallCost(unknown_scalar(4 * arguments[-1].text + 40))
    return None


def _result_of_linear_call(function: str, arguments: Sequence[ValueSize]) -> ValueSize:
    """Return the size of the result of a function that takes time in proportion to its arguments and result."""
    first, second, third = _first_three(arguments)
    match function:
        case "_+_":
            return _size_of_sum(first, second)
        case "size":
            return ValueSize(number=max(first.text, first.count))
        case "range":
            length = arguments[-1].number
            return ValueSize(count=length, item=ValueSize(number=length))
        case "flatten":
            return ValueSize(count=first.weight, item=covering_size(_items_at_all_depths(first)))
    if function == MAP_INSERT:
        # The arguments are (map, key, value) or (map, more entries). The result counts only what is added.
        is_one_entry = len(arguments) == 3
        return ValueSize(count=1, key=second, item=third) if is_one_entry else second
    # No other function of the library returns more than it was given.
    return replace(covering_size(arguments), number=inf, pattern=inf)


def _size_of_sum(left: ValueSize, right: ValueSize) -> ValueSize:
    """Return the size of `left + right`, which may be strings, lists or numbers."""
    return ValueSize(
        text=left.text + right.text,
        count=left.count + right.count,
        item=covering_size([left.item, right.item]),
        number=left.number + right.number,
        pattern=inf if left.pattern or right.pattern else 0,
    )


def _size_after_replacing(string: ValueSize, replacement: ValueSize, copies_per_position: int) -> ValueSize:
    """Return the size of a string in the worst case, in which the replacement is inserted at each position."""
    positions = string.text + 1
    return unknown_scalar(string.text + copies_per_position * positions * replacement.text)


def _size_of_substrings(string: ValueSize) -> ValueSize:
    """Return a size that covers one part of a string, and also a list of its parts."""
    return ValueSize(text=string.text, count=string.text + 1, item=unknown_scalar(string.text), pattern=inf)


def _items_at_all_depths(container: ValueSize) -> Iterator[ValueSize]:
    item = container.item
    while item is not None:
        yield item
        item = item.item


def unknown_scalar(text: float = 0) -> ValueSize:
    """Return the size of a number or string whose content is unknown. The string has at most `text` bytes."""
    return ValueSize(text=text, number=inf, pattern=inf)


def covering_size(sizes: Iterable[ValueSize | None]) -> ValueSize:
    """Return a size that covers all of `sizes`."""
    largest = None
    for size in sizes:
        largest = _larger(largest, size)
    return largest or NO_SIZE


def _larger(one: ValueSize | None, other: ValueSize | None) -> ValueSize | None:
    if one is None:
        return other
    if other is None or other is one:
        return one
    return ValueSize(
        text=max(one.text, other.text),
        count=max(one.count, other.count),
        key=_larger(one.key, other.key),
        item=_larger(one.item, other.item),
        number=max(one.number, other.number),
        pattern=max(one.pattern, other.pattern),
    )
