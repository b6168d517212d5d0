"""Computes the most work that one evaluation of a CEL expression can take, without evaluating it.

The library has no cost limit, and an evaluation cannot be interrupted. As the API server does, this module therefore
walks the syntax tree and follows the largest size that each value can have. Each operation is charged by the sizes of
its arguments, and the body of a loop once for each round. In `[1, 2, 3].all(x, [1, 2, 3].all(y, x != y))`, the
comparison is charged nine times.

The result is in steps. A step takes about 0.1 microseconds and allocates a few dozen bytes at most, so a limit on steps
bounds both time and memory.
"""

from collections.abc import Mapping
from dataclasses import replace
from math import inf
from typing import Final

from berth_server.kinds.pod.devices.cel_call_cost import (
    MAP_INSERT,
    NO_SIZE,
    PYTHON_CALL_STEPS,
    PYTHON_VALUE_STEPS,
    REGEX_FUNCTIONS,
    ValueSize,
    covering_size,
    estimate_call,
    unknown_scalar,
)
from berth_server.kinds.pod.devices.cel_regex import count_instructions
from berth_server.kinds.pod.devices.cel_tree import CallNode, Collection, Constant, Loop, Name, Node
from berth_server.kinds.pod.devices.inventory import Extent

MAX_STEPS: Final = 500_000
"""The limit for one evaluation."""
_MAX_ITERATIONS: Final = 10_000
"""The library's own limit. It would report more as an error in the expression."""
_MAX_NODES: Final = 2_000
"""Type checking can take time in proportion to the square of the number of nodes."""
_MAX_COMPUTED_KEYS: Final = 6
"""Each map such as `{a: a}` can double the size of a type, and with it the time of type checking."""
_CALL_STEPS: Final = 4
"""The steps of calling a function of the library."""

_LOOKUPS: Final = {"_._", "_?._", "_[_]", "_[?_]", "first", "last"}
"""The operators and functions that read one entry of a list or map. In a name, `_` stands for an operand."""
_SCALAR_FIELDS_OF_DEVICE: Final = (b"driver", b"allowMultipleAllocations")
_LOOP_VARIABLE_OF_BIND: Final = "#unused"
"""`cel.bind` expands to a loop with this variable. The loop has no rounds, and only gives a value a name."""

_Scope = Mapping[str, ValueSize]
"""The size of each variable, by name."""


class TooExpensiveError(Exception):
    """An expression may exceed the limit for one evaluation."""


def steps_of(tree: Node, extent: Extent) -> int:
    """Return the most steps on a device that is no larger than `extent`. Raises TooExpensiveError."""
    return _Estimate(extent).run(tree)


class _Estimate:
    """One walk of a syntax tree. Each `_visit` method charges the work of a node, and returns its result's size."""

    def __init__(self, extent: Extent) -> None:
        self._device = _DeviceVariable(extent)
        self._meter = _WorkMeter()

    def run(self, tree: Node) -> int:
        self._visit(tree, scope={"device": self._device.size})
        return int(self._meter.steps)

    def _visit(self, node: Node, scope: _Scope) -> ValueSize:
        self._meter.nodes += 1
        self._meter.charge(1)
        match node:
            case Constant(bytes(text)):
                # Any string may be used as a regular expression.
                instructions = count_instructions(text.decode(errors="replace"))
                return ValueSize(text=len(text), pattern=instructions)
            case Constant(int(number)):
                return ValueSize(number=number)
            case Name(name) if name.startswith("."):
                # A leading dot may refer to the global `device` although a local variable has that name, so cover both.
                return covering_size([self._device.size, scope.get(name.removeprefix("."))])
            case Name(name):
                return scope.get(name, NO_SIZE)
            case CallNode():
                return self._visit_call(node, scope)
            case Collection():
                return self._visit_collection(node, scope)
            case Loop():
                return self._visit_loop(node, scope)
        return NO_SIZE

    def _visit_call(self, node: CallNode, scope: _Scope) -> ValueSize:
        function, arguments = _with_full_name(node, scope)
        sizes = [self._visit(argument, scope) for argument in arguments]
        if not sizes:
            sizes = [NO_SIZE]
        if function == MAP_INSERT:
            self._meter.computed_keys += 1

        if function in _LOOKUPS:
            # A lookup reads only its key, the last argument, and not the whole container.
            self._meter.charge(_CALL_STEPS + sizes[-1].weight)
            key = arguments[-1] if arguments else None
            return self._size_of_entry(container=sizes[0], key=key)

        self._meter.charge(_CALL_STEPS + sum(size.weight for size in sizes))
        cost = estimate_call(function, sizes)
        self._meter.charge(cost.extra_steps + cost.result.weight)
        return cost.result

    def _size_of_entry(self, container: ValueSize, key: Node | None) -> ValueSize:
        """Return the size of `container[key]`."""
        if container is self._device.size and isinstance(key, Constant):
            return self._device.size_of_field(key)
        if container.text:
            # The container may be a quantity or a version, whose fields are strings.
            return covering_size([container.item, unknown_scalar(container.text)])
        return container.item or NO_SIZE

    def _visit_collection(self, node: Collection, scope: _Scope) -> ValueSize:
        keys = [key for key in node.keys if key is not None]
        is_message_literal = len(keys) < len(node.keys)
        if is_message_literal:
            # Quantities are protobuf messages, so a message literal could forge one with millions of digits.
            raise TooExpensiveError
        if not all(isinstance(key, Constant) for key in keys):
            self._meter.computed_keys += 1

        key_sizes = [self._visit(key, scope) for key in keys]
        item_sizes = [self._visit(item, scope) for item in node.items]
        self._meter.charge(_CALL_STEPS + sum(size.weight for size in key_sizes + item_sizes))
        largest_key = covering_size(key_sizes) if keys else None
        return ValueSize(count=len(item_sizes), key=largest_key, item=covering_size(item_sizes))

    def _visit_loop(self, loop: Loop, scope: _Scope) -> ValueSize:
        container = self._visit(loop.over, scope)
        accumulator = self._visit(loop.start, scope)
        if loop.variable == _LOOP_VARIABLE_OF_BIND:
            return self._visit(loop.result, {**scope, loop.accumulator: accumulator})

        rounds = max(container.count, 1)
        outer_repetitions = self._meter.repetitions
        self._meter.repetitions *= rounds
        self._meter.iterations += self._meter.repetitions

        body_scope = {**scope, **_loop_variables(loop, container), loop.accumulator: accumulator}
        self._visit(loop.condition, body_scope)
        after_one_round = self._visit(loop.step, body_scope)
        after_all_rounds = replace(after_one_round, count=after_one_round.count * rounds, number=inf)
        self._meter.charge(_steps_to_copy(after_all_rounds))

        self._meter.repetitions = outer_repetitions
        return self._visit(loop.result, {**scope, loop.accumulator: after_all_rounds})


def _with_full_name(call: CallNode, scope: _Scope) -> CallNode:
    """Restore the name of a function such as `regex.extract`, which the parser reads as a method of `regex`."""
    full_name = f"regex.{call.function}"
    match call.arguments:
        case (Name("regex" | ".regex"), *arguments) if full_name in REGEX_FUNCTIONS:
            if "regex" in scope:  # there is a variable of that name, so the call may really be a method
                raise TooExpensiveError
            return CallNode(full_name, tuple(arguments))
    return call


def _loop_variables(loop: Loop, container: ValueSize) -> _Scope:
    """Return the sizes of a loop's one or two variables.

    A single variable is a map's key or a list's item. Two variables are a key and a value, or an index and an item.
    """
    index = ValueSize(number=container.count)
    first_of_list = index if loop.second_variable else container.item
    return {
        loop.variable: covering_size([container.key, first_of_list]),
        loop.second_variable: container.item or NO_SIZE,
    }


def _steps_to_copy(accumulator: ValueSize) -> float:
    """Return the work that each round spends on what the earlier rounds have built.

    A list is copied. A map is passed to Python and back.
    """
    is_map = accumulator.key is not None
    if is_map:
        return PYTHON_CALL_STEPS + PYTHON_VALUE_STEPS * accumulator.values + 2 * accumulator.weight
    return accumulator.count


class _WorkMeter:
    """Adds up the work of an expression. `charge` raises TooExpensiveError as soon as any limit is passed."""

    def __init__(self) -> None:
        self.steps = 0.0
        self.iterations = 0.0
        self.nodes = 0
        self.computed_keys = 0
        self.repetitions = 1.0
        """How often the current node can be evaluated: the product of the rounds of the loops around it."""

    def charge(self, steps: float) -> None:
        self.steps += steps * self.repetitions
        is_within_limits = (
            self.steps <= MAX_STEPS
            and self.iterations < _MAX_ITERATIONS
            and self.nodes <= _MAX_NODES
            and self.computed_keys <= _MAX_COMPUTED_KEYS
        )
        if not is_within_limits:
            raise TooExpensiveError


class _DeviceVariable:
    """The size of the CEL variable `device`, and of its fields.

    The variable is a map. Its fields `attributes` and `capacity` map domains to names, and names to values, as in
    `device.attributes["gpu.example.com"].model`.
    """

    def __init__(self, extent: Extent) -> None:
        self._string = unknown_scalar(extent.text)
        value = unknown_scalar(extent.text)
        if extent.items:  # some device has list attributes, so a value may also be a list of strings
            value = replace(value, count=extent.items, item=self._string)
        names = ValueSize(count=extent.names, key=self._string, item=value)
        self._attribute_domains = ValueSize(count=extent.attribute_domains, key=self._string, item=names)
        # `device` has four fields, so 6 is a safe bound on their number.
        self.size = ValueSize(count=6, key=self._string, item=covering_size([self._string, self._attribute_domains]))

    def size_of_field(self, name: Constant) -> ValueSize:
        return self._string if name.value in _SCALAR_FIELDS_OF_DEVICE else self._attribute_domains
