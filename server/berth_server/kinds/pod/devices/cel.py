"""Compiles CEL device selectors with the library cel-expr-python, and evaluates them on devices.

A selector is an expression such as `device.attributes["gpu.example.com"].model == "a100"`. The library is optional and
large, so only `selectors` imports this module, and only on first use. `cel_functions` adds Kubernetes' own functions.

Compiling has three stages, each of which can refuse the expression:

1. Parse it, and estimate its work. A syntax error is a ValueError, and too much work a TooExpensiveError.
2. Check its types. A mistake is a ValueError, and a function that only Kubernetes may have is an UnsupportedError.
3. Rewrite its lookups of domains, and load it without type checks. What the library cannot load is an UnsupportedError.

The work depends on the size of the device, which is an `Extent`. Stage 1 assumes the smallest size, and `Program.steps`
repeats the estimate for the size of the cluster's devices.
"""

import re
from math import inf
from typing import Any, Final

from cel_expr_python import cel

from berth_server.kinds.pod.devices.cel_boxes import box_quantity, box_version
from berth_server.kinds.pod.devices.cel_cost import TooExpensiveError, steps_of
from berth_server.kinds.pod.devices.cel_domains import with_lenient_domains
from berth_server.kinds.pod.devices.cel_errors import reword_error
from berth_server.kinds.pod.devices.cel_functions import compiler_environment, runtime_environment
from berth_server.kinds.pod.devices.cel_syntax import tree_of
from berth_server.kinds.pod.devices.inventory import AttributeValue, Extent, Properties, items_of
from berth_server.kinds.pod.devices.semver import Version

# These patterns read the errors of the library's type checker.
_TYPE_PROBLEM: Final = re.compile(r"ERROR: <input>:(.*)")
_UNKNOWN_CALL: Final = re.compile(r"(?:undeclared reference to|no matching overload for) '(?:\w+\.)*([a-zA-Z]\w*)'")
_FALSE_ALARM: Final = re.compile(
    r"overload for '_[<>]=?_' applied to '\((u?int|double), (u?int|double)\)"
    r"|overload for '(indexOf|lastIndexOf)' applied to '\((list|dyn)"
)
"""The type checker's errors for what runs correctly: comparing numbers of different types, and searching a list."""

# These patterns read the text of an expression.
_CREATES_TIME: Final = re.compile(r"\b(duration|timestamp)\s*\(")
_RETURNS_ITEMS: Final = re.compile(r"\b(sum|min|max|transformMap|transformMapEntry)\s*\(")

# `cel_cost` estimates work in steps of about 0.1 microseconds.
_START_STEPS: Final = 200
"""The steps that it takes to pass any device to the library."""
_ENTRY_STEPS: Final = 10
"""The further steps for each entry of the device's maps."""


class UnsupportedError(Exception):
    """The expression needs something that this module does not provide. Kubernetes may provide it."""


class Program:
    """A compiled selector.

    The library's type checker refuses some of what Kubernetes accepts, and its declarations cannot be amended. So the
    checker only finds mistakes, and the program runs unchecked, in an environment that has the missing functions.
    """

    def __init__(self, expression: str) -> None:
        """Compile an expression. Raises ValueError for a mistake in it, UnsupportedError or TooExpensiveError."""
        self._cached_extent = Extent()
        """The size of device for which `_cached_steps` was estimated. At first, that is the smallest size."""
        try:
            self._tree = tree_of(_parse(expression))
            self._cached_steps = steps_of(self._tree, self._cached_extent)
        except RecursionError:
            raise TooExpensiveError from None
        except RuntimeError as error:
            raise ValueError(reword_error(error)) from None

        # Type checking can take exponential time, so it comes after the estimate.
        _check_types(expression)

        try:
            # The rewrite makes `device.attributes["x"]` an empty map for an unknown domain, as in Kubernetes.
            rewritten = with_lenient_domains(expression)
            self._program = runtime_environment().deserialize(_parse(rewritten))
        except RuntimeError as error:
            raise UnsupportedError(reword_error(error)) from None

    def steps(self, extent: Extent) -> float:
        """Return the most work of `evaluate` on a device of this size, or infinity if that is above the limit."""
        if self._cached_extent != extent:
            try:
                self._cached_steps = steps_of(self._tree, extent)
            except TooExpensiveError:
                return inf
            self._cached_extent = extent
        # `names` counts the device's attributes and capacities, and `items` the values of its list attributes.
        entry_count = extent.names + extent.items
        return self._cached_steps + _START_STEPS + _ENTRY_STEPS * entry_count

    def evaluate(self, device: Properties) -> bool | str:
        """Return whether the expression selects the device, or an error message."""
        try:
            result = self._program.eval(data={"device": _device_variable(device)})
        except RuntimeError as error:
            return reword_error(error)
        if result.type() == cel.Type.ERROR:
            return reword_error(result.value())
        if result.type() != cel.Type.BOOL:
            return f"the result is of type {result.type().name().lower()}, not bool"
        return bool(result.value())


def _parse(expression: str) -> bytes:
    """Parse an expression without checking its types, and return the serialized tree."""
    parsed = compiler_environment().compile(expression, disable_check=True)
    return bytes(parsed.serialize())


def _check_types(expression: str) -> None:
    """Raise ValueError for a mistake, and UnsupportedError for what may be a function that only Kubernetes has."""
    # A function such as `max` is implemented in Python here, and might have to return one of these times.
    if _CREATES_TIME.search(expression) and _RETURNS_ITEMS.search(expression):
        raise UnsupportedError("functions in Python cannot return durations or timestamps")

    problems = _find_type_problems(expression)
    for problem in problems:
        if _is_about_missing_function(problem, expression):
            raise UnsupportedError(reword_error(problem))
    if problems:
        raise ValueError(reword_error(problems[0]))


def _find_type_problems(expression: str) -> list[str]:
    try:
        compiler_environment().compile(expression)
    except RuntimeError as error:
        problems = _TYPE_PROBLEM.findall(str(error)) or [str(error)]
        return [problem for problem in problems if not _FALSE_ALARM.search(problem)]
    return []


def _is_about_missing_function(problem: str, expression: str) -> bool:
    unknown_call = _UNKNOWN_CALL.search(problem)
    if unknown_call is None:
        return False
    # An undeclared name that the expression never calls is a mistyped variable, not a missing function.
    name = unknown_call[1]
    return re.search(rf"\b{name}\s*\(", expression) is not None


def _device_variable(device: Properties) -> dict[str, Any]:
    """Return the value of the CEL variable `device`."""
    attributes = {name: _to_cel_value(value) for name, _, value in device.attributes}
    capacity = {name: box_quantity(amount) for name, amount in device.capacity}
    return {
        "driver": device.driver,
        "allowMultipleAllocations": device.shareable,
        "attributes": _group_by_domain(attributes),
        "capacity": _group_by_domain(capacity),
    }


def _to_cel_value(value: AttributeValue) -> Any:
    if isinstance(value, Version):
        return box_version(value)
    if isinstance(value, tuple):
        return [_to_cel_value(item) for item in items_of(value)]
    return value


def _group_by_domain(values: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Group values by the domain of their full names: `a.com/model` becomes `{"a.com": {"model": ...}}`."""
    attribute_domains: dict[str, dict[str, Any]] = {}
    for full_name, value in values.items():
        attribute_domain, _, name = full_name.partition("/")
        attribute_domains.setdefault(attribute_domain, {})[name] = value
    return attribute_domains
