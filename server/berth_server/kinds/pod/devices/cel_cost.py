"""Computes the most work that one evaluation of a CEL expression can take, without evaluating it.

The library has no cost limit, and an evaluation cannot be interrupted. As the API server does, this module therefore
walks the syntax tree and follows the largest size that each value can have. Each operation is charged by the sizes of
its arguments, and the body of a loop once for each round. In `[1, 2, 3].all(x, [1, 2, 3].all(y, x != y))`, the
comparison is charged nine times.

The result is in steps. A step takes about 0.1 microseconds and allocates a few dozen bytes at most, so a limit on steps
bounds both time and memory.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import reduce
from math import inf
from typing import Final

from berth_server.kinds.pod.devices.cel_syntax import CallNode, Collection, Constant, Loop, Name, Node
from berth_server.kinds.pod.devices.inventory import Extent

MAX_STEPS: Final = 500_000
"""The limit for one evaluation."""
_MAX_ITERATIONS: Final = 10_000
"""The library's own limit. It would report more as an error in the expression."""
_MAX_NODES: Final = 2_000
"""Type checking can take time in proportion to the square of the number of nodes."""
_MAX_COMPUTED_KEYS: Final = 6
"""Each map such as `{a: a}` can double the size of a type, and with it the time of type checking."""
_CALL: Final = 4
"""The steps of calling a function of the library."""
_PYTHON_CALL: Final = 150
"""The steps of calling a function that the module `cel` implements in Python."""
_PYTHON_VALUE: Final = 60
"""The steps that it takes to pass one item of a list or map to Python. A quantity is the most expensive."""
_QUANTITY_TEXT: Final = 200
"""The longest canonical form of a quantity."""
_NUMBER_TEXT: Final = 1400
"""The longest number that `format` can print."""
_UNICODE_CLASS: Final = 1500
"""The instructions of a regular expression such as `\\pL`."""

CHARACTER_CLASS: Final = r"\[\^?\]?(?:\[:\w+:\]|\\.|[^\]\\])*\]?"
"""Matches `[a-z]` in a regular expression. The bracket is optional, so that an unclosed class is scanned only once."""
_REGEX_TOKENS: Final = re.compile(
    rf"\{{(?P<least>\d{{1,4}})(?:,(?P<most>\d{{0,4}}))?\}}|\\[pPx]\{{\^?\w*\}}|\\[pP]?.|{CHARACTER_CLASS}|.", re.DOTALL
)
_EXPANDING: Final = re.compile(r"\{|\\[pPQ]|\\\Z")
"""What can make a regular expression much larger than its text, alone or with a string that is appended."""

# CEL's functions and operators, grouped by how they are charged. In a name such as `_[_]`, `_` stands for an operand.
_LOOKUPS: Final = {"_._", "_?._", "_[_]", "_[?_]", "first", "last"}
_CHOICES: Final = {"_?_:_", "dyn", "of", "ofNonZeroValue", "value", "or", "orValue"}
"""The functions that return one of their arguments."""
_PREDICATES: Final = {"_&&_", "_||_", "!_", "@not_strictly_false", "_==_", "_!=_", "_<_", "_<=_", "_>_", "_>=_", "@in"}
_SEARCHES: Final = {"contains", "includes", "indexOf", "lastIndexOf", "equivalent", "intersects"}
_SORTS: Final = {"distinct", "sort", "@sortByAssociatedKeys"}
_MATCHES: Final = {"find", "findAll", "regex.extract", "regex.extractAll", "regex.replace"}
_MAKE_QUANTITIES: Final = {"quantity", "semver", "add", "sub"}
_READ_QUANTITIES: Final = {
    *("isQuantity", "sign", "asInteger", "isInteger", "asApproximateFloat"),
    *("isSemver", "major", "minor", "patch", "compareTo", "isGreaterThan", "isLessThan"),
}


class TooExpensiveError(Exception):
    """An expression may exceed the limit for one evaluation."""


@dataclass(slots=True)
class _Size:
    """Upper bounds of a value, whatever its type is. An optional has the size of its content."""

    text: float = 0
    """The bytes of a string."""
    count: float = 0
    """The entries of a list or map."""
    key: "_Size | None" = None
    """The size of the largest key of a map."""
    item: "_Size | None" = None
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


_NOTHING: Final = _Size()
_Scope = Mapping[str, _Size]
"""The size of each variable, by name."""


def steps_of(tree: Node, extent: Extent) -> int:
    """Return the most steps on a device that is no larger than `extent`. Raises TooExpensiveError."""
    return _Estimate(extent).of(tree)


class _Estimate:
    """One walk of a syntax tree, which adds up the steps and raises TooExpensiveError as soon as a limit is passed.

    `_times` is how often the current node can be evaluated: the product of the rounds of the loops around it.
    """

    def __init__(self, extent: Extent) -> None:
        # The variable `device` is a map. Its `attributes` and `capacity` map domains to names, and names to values.
        self._text = _computed(extent.text)
        # An attribute's value is a string or, if any device has list attributes, also a list of strings.
        value = replace(self._text, count=extent.items, item=self._text) if extent.items else _computed(extent.text)
        names = _Size(count=extent.names, key=self._text, item=value)
        self._domains = _Size(count=extent.domains, key=self._text, item=names)
        # `device` has four fields, so 6 is a safe bound on their number.
        self._device = _Size(count=6, key=self._text, item=_union([self._text, self._domains]))
        self._steps = self._iterations = 0.0
        self._times = 1.0
        self._nodes = self._computed_keys = 0

    def of(self, tree: Node) -> int:
        self._size(tree, {"device": self._device})
        return int(self._steps)

    def _charge(self, steps: float) -> None:
        self._steps += steps * self._times
        is_within_limits = (
            self._steps <= MAX_STEPS
            and self._iterations < _MAX_ITERATIONS
            and self._nodes <= _MAX_NODES
            and self._computed_keys <= _MAX_COMPUTED_KEYS
        )
        if not is_within_limits:
            raise TooExpensiveError

    def _size(self, node: Node, scope: _Scope) -> _Size:
        """Charge the evaluation of a node, and return the size of its result."""
        self._nodes += 1
        self._charge(1)
        match node:
            case Constant(bytes(text)):
                return _Size(len(text), pattern=_instructions(text.decode(errors="replace")))
            case Constant(int(number)):
                return _Size(number=number)
            case Name(name) if name.startswith("."):
                # A leading dot may refer to the global `device` although a local variable has that name, so cover both.
                return _union([self._device, scope.get(name[1:])])
            case Name(name):
                return scope.get(name, _NOTHING)
            case CallNode():
                return self._call(node, scope)
            case Collection():
                return self._collection(node, scope)
            case Loop():
                return self._loop(node, scope)
        return _NOTHING

    def _collection(self, node: Collection, scope: _Scope) -> _Size:
        keys = [key for key in node.keys if key is not None]
        # A key is None only in the literal of a protobuf message.
        if len(keys) < len(node.keys):
            # Quantities are messages, so a message literal could forge one with millions of digits.
            raise TooExpensiveError
        if not all(isinstance(key, Constant) for key in keys):
            self._computed_keys += 1
        key_sizes = [self._size(key, scope) for key in keys]
        item_sizes = [self._size(item, scope) for item in node.items]
        self._charge(_CALL + sum(size.weight for size in (*key_sizes, *item_sizes)))
        return _Size(count=len(item_sizes), key=_union(key_sizes) if keys else None, item=_union(item_sizes))

    def _loop(self, loop: Loop, scope: _Scope) -> _Size:
        """Charge a comprehension, and return the size of its result."""
        over = self._size(loop.over, scope)
        start = self._size(loop.start, scope)
        if loop.variable == "#unused":  # `cel.bind` expands to a loop that has no rounds and only names a value
            return self._size(loop.result, {**scope, loop.accumulator: start})

        # The first variable is a key of a map. Of a list it is an item, or the index if there is a second variable.
        index = _Size(number=over.count)
        first = _union([over.key, index if loop.second_variable else over.item])
        inner = {**scope, loop.variable: first, loop.second_variable: over.item or _NOTHING, loop.accumulator: start}
        rounds = max(over.count, 1)
        outer_times = self._times
        self._times *= rounds
        self._iterations += self._times
        self._size(loop.condition, inner)
        added = self._size(loop.step, inner)
        # Each round copies the list that the earlier rounds have built, or passes their map to Python and back.
        built = replace(added, count=added.count * rounds, number=inf)
        builds_map = built.key is not None
        self._charge(_PYTHON_CALL + _PYTHON_VALUE * built.values + 2 * built.weight if builds_map else built.count)
        self._times = outer_times
        return self._size(loop.result, {**scope, loop.accumulator: built})

    def _call(self, call: CallNode, scope: _Scope) -> _Size:
        """Charge a function call, and return the size of its result."""
        function, arguments = call
        # The parser reads `regex.extract(...)` as a method of a variable `regex`. Restore the function's full name.
        match arguments:
            case (Name("regex" | ".regex"), *rest) if f"regex.{function}" in _MATCHES:
                if "regex" in scope:  # this may be a method of that variable as well
                    raise TooExpensiveError
                function = f"regex.{function}"
                arguments = tuple(rest)
        sizes = [self._size(argument, scope) for argument in arguments] or [_NOTHING]
        if function == "cel.@mapInsert":
            self._computed_keys += 1
        if function in _LOOKUPS:
            # A lookup reads only its key, the last argument, and not the whole container.
            self._charge(_CALL + sizes[-1].weight)
            return self._looked_up(sizes[0], arguments[-1] if arguments else None)
        self._charge(_CALL + sum(size.weight for size in sizes))
        result, steps = _applied(function, sizes)
        self._charge(steps + result.weight)
        return result

    def _looked_up(self, container: _Size, key: Node | None) -> _Size:
        """Return the size of `container[key]`."""
        if container is self._device and isinstance(key, Constant):
            return self._text if key.value in (b"driver", b"allowMultipleAllocations") else self._domains
        # The fields of a quantity or version are strings.
        return _union([container.item, _computed(container.text)]) if container.text else container.item or _NOTHING


def _first_three(arguments: Sequence[_Size]) -> list[_Size]:
    """Return three sizes, also for a function that has fewer arguments."""
    return [*arguments, _NOTHING, _NOTHING, _NOTHING][:3]


def _applied(function: str, arguments: Sequence[_Size]) -> tuple[_Size, float]:
    """Return the size of a function's result, and its steps beyond reading the arguments and writing the result.

    The plain numbers here and below are rough factors for how much slower an operation is than copying its argument.
    """
    first, second, _ = _first_three(arguments)
    if function in _CHOICES:
        return _union(arguments), 0
    if function in _SEARCHES:
        return _computed(0), _search_steps(function, arguments)
    if function == "matches" or function in _MATCHES:
        return _regex_applied(function, arguments)
    if function in _MAKE_QUANTITIES or function in _READ_QUANTITIES:
        return _quantity_applied(function, arguments)
    if function in ("sum", "min", "max", "isSorted"):
        return _union([first.item, _computed(0)]), _PYTHON_CALL + 30 * first.weight
    if function in _SORTS:
        return _union(arguments), first.count * sum(size.weight for size in arguments)
    if function.startswith("get"):  # a part of a timestamp, for which the library may load a time zone
        return _computed(0), 10 * _PYTHON_CALL
    if function in _PREDICATES:
        return _NOTHING, 0
    steps = first.weight * second.weight if function in ("replace", "split") else 0
    return _built(function, arguments), steps


def _search_steps(function: str, arguments: Sequence[_Size]) -> float:
    """Return the steps of a function that may compare each part of one argument with each part of another."""
    first, second, _ = _first_three(arguments)
    weights = [size.weight for size in arguments]
    steps = sum(weights[1:]) * max(weights)
    # `includes`, and a search in a list, are implemented in Python. A search in a string is not.
    if function == "includes" or (function in ("indexOf", "lastIndexOf") and first.count):
        steps += _PYTHON_CALL + _PYTHON_VALUE * (first.values + second.values)
    return steps


def _regex_applied(function: str, arguments: Sequence[_Size]) -> tuple[_Size, float]:
    text, pattern, replacement = _first_three(arguments)
    if function == "matches":
        return _NOTHING, _matching(text, pattern)
    # Every match may scan the rest of the text again.
    steps = _PYTHON_CALL + _matching(text, pattern) * (1 + text.text / 64) + 10 * text.text
    result = _replaced(text, replacement, factor=2) if function == "regex.replace" else _parts(text)
    return result, steps


def _quantity_applied(function: str, arguments: Sequence[_Size]) -> tuple[_Size, float]:
    # Parsing a version in Python takes far longer than copying it.
    steps = _PYTHON_CALL + 10 * sum(max(size.text - _QUANTITY_TEXT, 0) for size in arguments)
    if function in _READ_QUANTITIES:
        return _computed(0), steps
    first, _, _ = _first_three(arguments)
    # Normalizing can add 4 characters to a version, as from `1` to `1.0.0`.
    return _computed(max(first.text + 4, _QUANTITY_TEXT)), steps


def _built(function: str, arguments: Sequence[_Size]) -> _Size:
    """Return the size of the result of a function that takes time in proportion to its arguments and result."""
    first, second, third = _first_three(arguments)
    match function:
        case "_+_":
            text = first.text + second.text
            count = first.count + second.count
            number = first.number + second.number
            pattern = inf if first.pattern or second.pattern else 0
            return _Size(text, count, item=_union([first.item, second.item]), number=number, pattern=pattern)
        case "size":
            return _Size(number=max(first.text, first.count))
        case "range":
            length = arguments[-1].number
            return _Size(count=length, item=_Size(number=length))
        case "flatten":
            return _Size(count=first.weight, item=_union(_descendants(first)))
        case "cel.@mapInsert":
            is_one_entry = len(arguments) == 3
            return _Size(count=1, key=second, item=third) if is_one_entry else second
    return _built_from_text(function, arguments)


def _built_from_text(function: str, arguments: Sequence[_Size]) -> _Size:
    """Like `_built`, for the functions on strings and for all remaining functions."""
    first, second, third = _first_three(arguments)
    match function:
        case "replace":
            return _replaced(first, third, factor=1)
        case "split":
            return _parts(first)
        case "join":
            return _computed(first.count * ((first.item or _NOTHING).text + second.text))
        case "format":
            return _computed(first.text + _NUMBER_TEXT * second.weight)
        case "string" | "quote":
            # An escape lengthens a character, and a number or a time becomes a short text.
            return _computed(4 * arguments[-1].text + 40)
    # No other function of the library returns more than it was given.
    return replace(_union(arguments), number=inf, pattern=inf)


def _computed(text: float) -> _Size:
    """Return the size of a string or number whose content is unknown."""
    return _Size(text, number=inf, pattern=inf)


def _replaced(text: _Size, replacement: _Size, factor: int) -> _Size:
    """Return the size of a string after `factor` replacements were inserted at each of its positions."""
    return _computed(text.text + factor * (text.text + 1) * replacement.text)


def _parts(text: _Size) -> _Size:
    """Return the size of one part of a string, or of a list of its parts."""
    return _Size(text.text, text.text + 1, item=_computed(text.text), pattern=inf)


def _descendants(size: _Size) -> Iterable[_Size]:
    while size.item is not None:
        size = size.item
        yield size


def _union(sizes: Iterable[_Size | None]) -> _Size:
    """Return a size that covers all of `sizes`."""
    return reduce(_larger, sizes, None) or _NOTHING


def _larger(one: _Size | None, other: _Size | None) -> _Size | None:
    if one is None or other is None or one is other:
        return one or other
    return _Size(
        max(one.text, other.text),
        max(one.count, other.count),
        _larger(one.key, other.key),
        _larger(one.item, other.item),
        max(one.number, other.number),
        max(one.pattern, other.pattern),
    )


def _matching(text: _Size, pattern: _Size) -> float:
    """Return the steps of one match. The library compiles the regular expression for every call."""
    return 100 + (pattern.pattern + pattern.text) * (12 + text.text / 8)


def _instructions(pattern: str) -> float:
    """Estimate the size of a compiled regular expression, in which `a{100}` and Unicode classes are expanded.

    Return 0 if the pattern has nothing that expands, so that its size is proportional to its length.
    """
    if not _EXPANDING.search(pattern):
        return 0
    if r"\Q" in pattern:  # it changes what the brackets mean
        return inf
    # `groups` has the size so far of each open parenthesis. `last` is the size of the element that a repetition
    # repeats.
    groups = [0.0]
    last = 0.0
    for token in _REGEX_TOKENS.finditer(pattern):
        text = token[0]
        if text == "(":
            groups.append(0)
        elif token["least"]:
            last *= max(int(token["most"] or token["least"]), 1)  # a repetition such as {3} or {2,5}
        elif text == ")" and len(groups) > 1:
            last = groups.pop() + 1
        elif text in "*+?":
            last += 1
        else:
            last = max(len(text) / 4, 1) + _UNICODE_CLASS * text.lower().count(r"\p")
        groups[-1] += last
    return sum(groups) + 1
