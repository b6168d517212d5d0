"""Evaluates CEL device selectors with cel-expr-python. Only `selectors` imports this module, and only on first use.

The module adds Kubernetes' functions for quantities, versions, lists and regular expressions. The library accepts only
protobuf messages as custom types, and cannot tell two message types apart in overloads. Quantities and versions
therefore share one message, called a *box*. It is protobuf's `Mixin`, used only for its two string fields: `root` holds
the type, and `name` the value in a canonical form that makes `==` work.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator
from fractions import Fraction
from functools import cache, lru_cache
from math import inf
from typing import Any, Final

from cel_expr_python import cel
from google.protobuf.api_pb2 import Mixin as _Boxed

from berth_server.kinds.pod.devices.cel_cost import CHARACTER_CLASS, TooExpensiveError, steps_of
from berth_server.kinds.pod.devices.cel_syntax import tree_of, with_lenient_domains
from berth_server.kinds.pod.devices.inventory import AttributeValue, Extent, Properties, items_of
from berth_server.kinds.pod.devices.semver import Version, parse_version
from berth_server.objects.quantity import parse_quantity

_EXTENSIONS: Final = ("bindings", "optional", "strings", "lists", "sets", "regex")
# These patterns read the library's error messages.
_STATUS: Final = re.compile(r"^[A-Z_]+: (ERROR: <input>:)?| \[[A-Z_]+\]$")
_MISSING_KEY: Final = re.compile(r'Key not found in map : "?(.*?)"?$')
_PROBLEM: Final = re.compile(r"ERROR: <input>:(.*)")
_UNKNOWN_CALL: Final = re.compile(r"(?:undeclared reference to|no matching overload for) '(?:\w+\.)*([a-zA-Z]\w*)'")
_ONLY_UNCHECKED: Final = re.compile(
    r"overload for '_[<>]=?_' applied to '\((u?int|double), (u?int|double)\)"
    r"|overload for '(indexOf|lastIndexOf)' applied to '\((list|dyn)"
)
"""The type checker's errors for what runs correctly: comparing numbers of different types, and searching a list."""
_TIMES: Final = re.compile(r"\b(duration|timestamp)\s*\(")
_RETURNS_ITEMS: Final = re.compile(r"\b(sum|min|max|transformMap|transformMapEntry)\s*\(")
_INSERT: Final = "cel.@mapInsert"
_BOX: Final = cel.Type(_Boxed.DESCRIPTOR.full_name)
_Overload = tuple[str, list[cel.Type], cel.Type, Callable[..., Any]]
"""A function's name, parameters, result type and implementation. A method's name starts with a dot."""
_QUANTITY = "quantity"
_VERSION = "version"
_START_STEPS = 200
_ENTRY_STEPS = 10
"""Passing a device to the library takes _START_STEPS, and this many steps for each entry of the device's maps."""
_MAX_MESSAGE: Final = 400
"""Error messages are cut to this length, because one may quote a long string and is cached for each device."""


class UnsupportedError(Exception):
    """The expression needs something that this module does not provide. Kubernetes may provide it."""


class Program:
    """A compiled selector.

    The library's type checker refuses some of what Kubernetes accepts, and its declarations cannot be amended. So the
    checker only finds mistakes, and the program runs unchecked, in an environment that has the missing functions.
    """

    def __init__(self, expression: str) -> None:
        """Compile an expression. Raises ValueError for a mistake in it, UnsupportedError or TooExpensiveError."""
        try:
            # Type checking can take exponential time, so it comes after a first estimate.
            self._tree = tree_of(_parsed(expression))
            # The estimate is kept for one size of device, at first for the smallest.
            self._estimated_for = Extent()
            self._estimate = steps_of(self._tree, self._estimated_for)
        except RecursionError:
            raise TooExpensiveError from None
        except RuntimeError as error:
            raise ValueError(_message(error)) from None
        _check(expression)
        try:
            # The rewrite makes `device.attributes["x"]` an empty map for an unknown domain, as in Kubernetes.
            self._program = _runtime().deserialize(_parsed(with_lenient_domains(expression)))
        except RuntimeError as error:
            raise UnsupportedError(_message(error)) from None

    def steps(self, extent: Extent) -> float:
        """Return the most work of `evaluate` on a device of this size, or infinity if that is above the limit."""
        if self._estimated_for != extent:
            try:
                self._estimate = steps_of(self._tree, extent)
            except TooExpensiveError:
                return inf
            self._estimated_for = extent
        # `names` counts the device's attributes and capacities, and `items` the values of its list attributes.
        return self._estimate + _START_STEPS + _ENTRY_STEPS * (extent.names + extent.items)

    def evaluate(self, device: Properties) -> bool | str:
        """Return whether the expression selects the device, or an error message."""
        try:
            result = self._program.eval(data={"device": _variable(device)})
        except RuntimeError as error:
            return _message(error)
        if result.type() == cel.Type.ERROR:
            return _message(result.value())
        if result.type() != cel.Type.BOOL:
            return f"the result is of type {result.type().name().lower()}, not bool"
        return bool(result.value())


def _parsed(expression: str) -> bytes:
    """Parse an expression without checking its types, and return the serialized tree."""
    return bytes(_compiler().compile(expression, disable_check=True).serialize())


def _check(expression: str) -> None:
    """Raise ValueError for a mistake, and UnsupportedError for what may be a function that only Kubernetes has."""
    # A function such as `max` is implemented in Python here, and might have to return one of these times.
    if _TIMES.search(expression) and _RETURNS_ITEMS.search(expression):
        raise UnsupportedError("functions in Python cannot return durations or timestamps")
    try:
        _compiler().compile(expression)
    except RuntimeError as error:
        reported = _PROBLEM.findall(str(error)) or [str(error)]
        problems = [line for line in reported if not _ONLY_UNCHECKED.search(line)]
        for problem in problems:
            function = _UNKNOWN_CALL.search(problem)
            # An undeclared name that the expression never calls is a mistyped variable, not a missing function.
            if function and re.search(rf"\b{function[1]}\s*\(", expression):
                raise UnsupportedError(_message(problem)) from None
        if problems:
            raise ValueError(_message(problems[0])) from None


def _message(error: object) -> str:
    """Reword an error of the library for users: one line, without status codes, and with a fix where one is known."""
    text = _STATUS.sub("", str(error).partition("\n")[0][:_MAX_MESSAGE])
    if missing := _MISSING_KEY.match(text):
        return f"no such key: {missing[1]}; guard it with has(), or use .? and orValue()"
    if _Boxed.DESCRIPTOR.full_name in text:
        text = text.replace(_Boxed.DESCRIPTOR.full_name, "quantity or version")
        return f"{text}; compare them with compareTo(), isGreaterThan() or isLessThan()"
    return text


def _variable(device: Properties) -> dict[str, Any]:
    """Return the value of the CEL variable `device`."""
    return {
        "driver": device.driver,
        "allowMultipleAllocations": device.shareable,
        "attributes": _by_domain((name, _attribute(value)) for name, _, value in device.attributes),
        "capacity": _by_domain((name, _box_quantity(value)) for name, value in device.capacity),
    }


def _attribute(value: AttributeValue) -> Any:
    if isinstance(value, Version):
        return _box_version(value)
    return [_attribute(item) for item in items_of(value)] if isinstance(value, tuple) else value


def _by_domain(values: Iterable[tuple[str, Any]]) -> dict[str, dict[str, Any]]:
    """Group values by the domain of their full names: `a.com/model` becomes `{"a.com": {"model": ...}}`."""
    domains: dict[str, dict[str, Any]] = {}
    for name, value in values:
        domain, _, short = name.partition("/")
        domains.setdefault(domain, {})[short] = value
    return domains


def _box_quantity(value: int | Fraction) -> _Boxed:
    return _Boxed(root=_QUANTITY, name=str(value))


def _box_version(value: Version) -> _Boxed:
    return _Boxed(root=_VERSION, name=str(value))


def _unbox(value: _Boxed, expected: str) -> Any:
    if value.root != expected:
        raise ValueError(f"expected a {expected}, not a {value.root}")
    return Fraction(value.name) if expected == _QUANTITY else parse_version(value.name)


def _quantity(text: str) -> _Boxed:
    value = parse_quantity(text)
    if value is None:
        raise ValueError(f"{text!r} is not a quantity, such as 500m or 2Gi")
    return _box_quantity(value)


def _semver(text: str, normalize: bool = False) -> _Boxed:  # noqa: FBT001, FBT002 -- CEL passes it by position
    return _box_version(parse_version(text, normalize=normalize))


def _compare(one: Any, other: Any) -> int:
    """Return -1, 0 or 1 if `one` is less than, equal to or greater than `other`."""
    if isinstance(one, _Boxed):
        root = one.root
        one = _unbox(one, root)
        other = _unbox(other, root)
    return int(one > other) - int(one < other)


def _integer(value: _Boxed) -> int:
    number = _unbox(value, _QUANTITY)
    if number.denominator != 1 or not -(2**63) <= number < 2**63:
        raise ValueError("the quantity is not an int64")
    return int(number)


def _succeeds(function: Callable[..., object]) -> Callable[..., bool]:
    """Return a predicate for whether `function` accepts its arguments, as `isQuantity` is for `quantity`."""

    def check(*arguments: Any) -> bool:
        try:
            function(*arguments)
        except ValueError:
            return False
        return True

    return check


def _plus(sign: int) -> Callable[[_Boxed, _Boxed | int], _Boxed]:
    """Return the implementation of a quantity's `add` if `sign` is 1, or of its `sub` if `sign` is -1."""
    return lambda one, other: _box_quantity(
        _unbox(one, _QUANTITY) + sign * (other if isinstance(other, int) else _unbox(other, _QUANTITY))
    )


def _find_all(text: str, pattern: str, limit: int = -1) -> list[str]:
    """Match with the library's RE2, which has Kubernetes' syntax and runs in linear time."""
    result = _extractor().eval(data={"device": {"text": text, "pattern": _without_groups(pattern)}})
    value: Any = result.plain_value()
    if result.type() == cel.Type.ERROR:
        raise ValueError(_message(value))
    return list(value if limit < 0 else value[:limit])


@lru_cache(maxsize=64)
def _without_groups(pattern: str) -> str:
    """Make groups non-capturing, because `regex.extractAll` would return a group instead of the whole match."""
    # Group 1 is an escape or a character class, which stays as it is. Any other match opens a capturing group.
    return re.sub(rf"(\\.|{CHARACTER_CLASS})|\((?:\?P?<\w+>|(?!\?))", lambda m: m[1] or "(?:", pattern)


@cache
def _extractor() -> cel.Expression:
    return _compiler().compile("regex.extractAll(device.text, device.pattern)")


def _positions(items: list[Any], wanted: Any) -> Iterator[int]:
    """Yield the indexes of the items that are equal to `wanted`."""
    # In CEL, numbers of different types can be equal, but true is not 1.
    is_bool = isinstance(wanted, bool)
    return (index for index, item in enumerate(items) if item == wanted and isinstance(item, bool) == is_bool)


def _includes(attribute: Any, wanted: Any) -> bool:
    """Treat a single value as a list of one, so that a selector keeps working when its attribute becomes a list."""
    return next(_positions(attribute if isinstance(attribute, list) else [attribute], wanted), None) is not None


def _merged(entries: dict[Any, Any], more: dict[Any, Any]) -> dict[Any, Any]:
    """Return the entries of both maps. Raises ValueError if the maps share a key."""
    for key in entries.keys() & more.keys():
        raise ValueError(f"insert failed: key {key} already exists")
    return entries | more


def _overloads() -> Iterator[_Overload]:
    """Yield Kubernetes' functions that the library lacks, for both the type checker and the runtime."""
    box = _BOX
    items = cel.Type.List(cel.Type.DYN)
    text = cel.Type.STRING
    number = cel.Type.INT
    truth = cel.Type.BOOL
    anything = cel.Type.DYN
    yield "quantity", [text], box, _quantity
    yield "isQuantity", [text], truth, _succeeds(_quantity)
    for parameters in ([text], [text, truth]):
        yield "semver", parameters, box, _semver
        yield "isSemver", parameters, truth, _succeeds(_semver)
    yield ".compareTo", [box, box], number, _compare
    yield ".isGreaterThan", [box, box], truth, lambda one, other: _compare(one, other) > 0
    yield ".isLessThan", [box, box], truth, lambda one, other: _compare(one, other) < 0
    for operand in (box, number):
        yield ".add", [box, operand], box, _plus(1)
        yield ".sub", [box, operand], box, _plus(-1)
    for name in ("sign", ".sign"):
        yield name, [box], number, lambda value: _compare(_unbox(value, _QUANTITY), 0)
    yield ".asInteger", [box], number, _integer
    yield ".isInteger", [box], truth, _succeeds(_integer)
    yield ".asApproximateFloat", [box], cel.Type.DOUBLE, lambda value: float(_unbox(value, _QUANTITY))
    for part in ("major", "minor", "patch"):
        yield f".{part}", [box], number, lambda value, part=part: getattr(_unbox(value, _VERSION), part)
    yield ".find", [text, text], text, lambda value, pattern: next(iter(_find_all(value, pattern)), "")
    yield ".findAll", [text, text], items, _find_all
    yield ".findAll", [text, text, number], items, _find_all
    for name, function in ((".sum", sum), (".min", min), (".max", max)):
        yield name, [items], anything, function
    yield ".isSorted", [items], truth, lambda values: values == sorted(values)


def _runtime_overloads() -> Iterator[_Overload]:
    """Yield the functions that take values of any type. At run time, the library needs an overload for each type."""
    items = cel.Type.List(cel.Type.DYN)
    entries = cel.Type.Map(cel.Type.DYN, cel.Type.DYN)
    keys = (cel.Type.BOOL, cel.Type.INT, cel.Type.UINT, cel.Type.STRING)
    times = (cel.Type.DURATION, cel.Type.TIMESTAMP)
    values = (*keys, *times, cel.Type.DOUBLE, cel.Type.BYTES, cel.Type.NULL, _BOX, items, entries)
    for value in values:
        yield (
            ".indexOf",
            [items, value],
            cel.Type.INT,
            lambda listed, wanted: min(_positions(listed, wanted), default=-1),
        )
        yield (
            ".lastIndexOf",
            [items, value],
            cel.Type.INT,
            lambda listed, wanted: max(_positions(listed, wanted), default=-1),
        )
        for receiver in values:
            yield ".includes", [receiver, value], cel.Type.BOOL, _includes
        # transformMap and transformMapEntry expand to this function, which the library declares but lacks.
        for key in keys:
            yield _INSERT, [entries, key, value], entries, lambda into, key, value: _merged(into, {key: value})
    yield _INSERT, [entries, entries], entries, _merged


@cache
def _compiler() -> cel.Env:
    """Return the environment that parses expressions and checks their types."""
    includes: _Overload = ".includes", [cel.Type.DYN, cel.Type.DYN], cel.Type.BOOL, _includes
    return _environment((*_EXTENSIONS, "two-var-comprehensions"), [*_overloads(), includes])


@cache
def _runtime() -> cel.Env:
    """Return the environment that evaluates selectors."""
    return _environment(_EXTENSIONS, [*_overloads(), *_runtime_overloads()])


def _environment(extensions: Iterable[str], functions: Iterable[_Overload]) -> cel.Env:
    overloads: dict[str, list[cel.Overload]] = {}
    for index, (name, parameters, result, function) in enumerate(functions):
        overload = cel.Overload(f"berth_{index}", result, parameters, is_member=name.startswith("."), impl=function)
        overloads.setdefault(name.removeprefix("."), []).append(overload)
    return cel.NewEnv(
        config=cel.NewEnvConfigFromYaml(json.dumps({"extensions": [{"name": name} for name in extensions]})),
        variables={"device": cel.Type.Map(cel.Type.STRING, cel.Type.DYN)},
        functions=[cel.FunctionDecl(name, declared) for name, declared in overloads.items()],
    )
