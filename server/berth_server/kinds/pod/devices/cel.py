"""Runs a CEL device selector with the library cel-expr-python.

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
from typing import Any, Final, NamedTuple

from cel_expr_python import cel

from berth_server.kinds.pod.devices.cel_cost import TooExpensiveError, steps_of
from berth_server.kinds.pod.devices.cel_functions import (
    box_quantity,
    box_version,
    compiler_environment,
    reword_error,
    runtime_environment,
)
from berth_server.kinds.pod.devices.cel_tree import tree_of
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


# --- rewriting the lookups of domains -----------------------------------------------------------------------------

_COMMENT: Final = r"//[^\n]*"
_RAW_STRING: Final = r"""[rR](?P<raw>"{3}|'{3}|["']).*?(?:(?P=raw)|\Z)"""
_QUOTED_STRING: Final = r"""(?P<quote>"{3}|'{3}|["'])(?:\\.|[^\\])*?(?:(?P=quote)|\\?\Z)"""
_TOKENS: Final = re.compile(rf"{_COMMENT}|{_RAW_STRING}|{_QUOTED_STRING}|\w+|\S", re.DOTALL)
"""Matches one token of CEL: a comment, a string, a word, or any other single character."""

_DOMAIN_MAPS: Final = ("attributes", "capacity")
_OR_EMPTY: Final = ".orValue({})"
_OR_OPTIONAL_EMPTY: Final = ".or(optional.of({}))"


def with_lenient_domains(expression: str) -> str:
    """Rewrite an expression so that an unknown attribute domain is an empty map, as in Kubernetes, and no error.

    An attribute's name begins with a DNS domain: `gpu.example.com` in `device.attributes["gpu.example.com"].model`.
    Kubernetes has a special type of map for `device.attributes` and `device.capacity`, and the CEL library has none. So
    each lookup of a domain becomes an optional lookup with a default:

        device.attributes["x"]     becomes  device.attributes[?"x"].orValue({})
        device.attributes[?"x"]    becomes  device.attributes[?"x"].or(optional.of({}))
        device.attributes.x.model  becomes  device.attributes.?x.orValue({}).model

    The expression must be free of syntax errors.
    """
    insertions = _DomainScanner(expression).scan()
    rewritten = expression
    for position, text in reversed(insertions):  # from the end, so that the earlier positions stay valid
        rewritten = rewritten[:position] + text + rewritten[position:]
    return rewritten


class _Insertion(NamedTuple):
    position: int
    text: str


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
