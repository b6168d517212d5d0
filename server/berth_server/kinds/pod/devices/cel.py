"""Evaluates CEL device selectors with cel-expr-python. Only `selectors` imports this module, and only on first use.

The module adds Kubernetes' functions for quantities, versions, lists and regular expressions. The library accepts only
protobuf messages as custom types, and cannot tell two message types apart in overloads. Quantities and versions
therefore share one message with two strings: the type, and the value in a canonical form that makes `==` work.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from fractions import Fraction
from functools import cache, lru_cache
from math import inf
from typing import Any, Final

from cel_expr_python import cel
from google.protobuf.api_pb2 import Mixin as _Boxed

from berth_server.kinds.pod.devices.cel_cost import CHARACTER_CLASS, TooExpensiveError, steps_of
from berth_server.kinds.pod.devices.cel_syntax import tree_of
from berth_server.kinds.pod.devices.inventory import Extent, Properties
from berth_server.kinds.pod.devices.semver import Version, parse_version
from berth_server.objects.quantity import parse_quantity

_CONFIG: Final = """
extensions: [name: bindings, name: optional, name: strings, name: lists, name: sets, name: regex,
             name: two-var-comprehensions]
"""
_TOKENS: Final = re.compile(
    r"""//[^\n]*|(?P<quote>"{3}|'{3}|["'])(?P<text>(?:\\.|[^\\])*?)(?:(?P=quote)|\\?\Z)"""
    r"|\bdevice\s*\.\s*(?P<map>attributes|capacity)(?=\s*\[)",
    re.DOTALL,
)
_STATUS: Final = re.compile(r"^[A-Z_]+: (ERROR: <input>:)?| \[[A-Z_]+\]$")
_MISSING_KEY: Final = re.compile(r'Key not found in map : "?(.*?)"?$')
_UNDECLARED: Final = re.compile(r"undeclared reference to '(?:\w+\.)*(\w+)'")
_QUANTITY, _VERSION = "quantity", "version"
_START_STEPS, _ENTRY_STEPS = 200, 10
"""The steps that it takes to pass a device to the library: once, and for each entry of its maps."""
_MAX_MESSAGE: Final = 400
"""A message may quote a long string, and one is cached for each device."""


class UnsupportedError(Exception):
    """The expression calls a function that this module does not provide. Kubernetes may provide it."""


class Program:
    """A compiled selector.

    In Kubernetes, `device.attributes[domain]` is an empty map for an unknown domain. The library has no such maps, so
    lookups are redirected to copies that have an entry for every string literal of the expression.
    """

    def __init__(self, expression: str) -> None:
        """Raises ValueError, UnsupportedError or TooExpensiveError."""
        self._domains = {token["text"] for token in _TOKENS.finditer(expression) if token["quote"]}
        redirected = _TOKENS.sub(
            lambda token: f"device.padded_{token['map']}" if token["map"] else token[0], expression
        )
        try:
            # Type checking can take exponential time, so it comes after a first estimate.
            self._tree = tree_of(_compiled(redirected, expression, checked=False).serialize())
            self._known = Extent(), steps_of(self._tree, Extent())
            self._program = _compiled(redirected, expression, checked=True)
        except RecursionError:
            raise TooExpensiveError from None
        except RuntimeError as error:
            if any(re.search(rf"\b{name}\s*\(", expression) for name in set(_UNDECLARED.findall(str(error)))):
                raise UnsupportedError(_message(error)) from None
            raise ValueError(_message(error)) from None

    def steps(self, extent: Extent) -> float:
        """Return the most steps of `evaluate`, or infinity if the expression is above the limit."""
        if self._known[0] != extent:
            try:
                self._known = extent, steps_of(self._tree, extent)
            except TooExpensiveError:
                return inf
        return self._known[1] + _START_STEPS + _ENTRY_STEPS * (extent.names + len(self._domains))

    def evaluate(self, device: Properties) -> bool | str:
        """Return the device's verdict, or an error message."""
        try:
            result = self._program.eval(data={"device": _variable(device, self._domains)})
        except RuntimeError as error:
            return _message(error)
        if result.type() == cel.Type.ERROR:
            return _message(result.value())
        if result.type() != cel.Type.BOOL:
            return f"the result is of type {result.type().name().lower()}, not bool"
        return bool(result.value())


def _compiled(redirected: str, written: str, *, checked: bool) -> cel.Expression:
    try:
        return _environment().compile(redirected, disable_check=not checked)
    except RuntimeError:
        # Raise the error with its position in what the user wrote.
        _environment().compile(written, disable_check=not checked)
        raise


def _message(error: object) -> str:
    text = _STATUS.sub("", str(error).partition("\n")[0][:_MAX_MESSAGE])
    if missing := _MISSING_KEY.match(text):
        return f"no such key: {missing[1]}; guard it with has(), or use .? and orValue()"
    if _Boxed.DESCRIPTOR.full_name in text:
        text = text.replace(_Boxed.DESCRIPTOR.full_name, "quantity or version")
        return f"{text}; compare them with compareTo(), isGreaterThan() or isLessThan()"
    return text


def _variable(device: Properties, domains: Iterable[str]) -> dict[str, Any]:
    empty: dict[str, Any] = {domain: {} for domain in (*domains, device.driver)}
    attributes = _by_domain(
        (name, _box_version(value) if isinstance(value, Version) else value) for name, _, value in device.attributes
    )
    capacity = _by_domain((name, _box_quantity(value)) for name, value in device.capacity)
    return {
        "driver": device.driver,
        "allowMultipleAllocations": device.shareable,
        "attributes": attributes,
        "capacity": capacity,
        "padded_attributes": empty | attributes,
        "padded_capacity": empty | capacity,
    }


def _by_domain(values: Iterable[tuple[str, Any]]) -> dict[str, dict[str, Any]]:
    found: dict[str, dict[str, Any]] = {}
    for name, value in values:
        domain, _, short = name.partition("/")
        found.setdefault(domain, {})[short] = value
    return found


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
    if isinstance(one, _Boxed):
        one, other = _unbox(one, one.root), _unbox(other, one.root)
    return int(one > other) - int(one < other)


def _integer(value: _Boxed) -> int:
    number = _unbox(value, _QUANTITY)
    if number.denominator != 1 or not -(2**63) <= number < 2**63:
        raise ValueError("the quantity is not an int64")
    return int(number)


def _succeeds(function: Callable[..., object]) -> Callable[..., bool]:
    def check(*arguments: Any) -> bool:
        try:
            function(*arguments)
        except ValueError:
            return False
        return True

    return check


def _plus(sign: int) -> Callable[[_Boxed, _Boxed | int], _Boxed]:
    return lambda one, other: _box_quantity(
        _unbox(one, _QUANTITY) + sign * (other if isinstance(other, int) else _unbox(other, _QUANTITY))
    )


def _find_all(text: str, pattern: str, limit: int = -1) -> list[str]:
    """Match with the library's RE2, which has Kubernetes' syntax and runs in linear time."""
    result = _extractor().eval(data={"device": {"text": text, "pattern": _without_groups(pattern)}})
    found: Any = result.plain_value()
    if result.type() == cel.Type.ERROR:
        raise ValueError(_message(found))
    return list(found if limit < 0 else found[:limit])


@lru_cache(maxsize=64)
def _without_groups(pattern: str) -> str:
    """Make groups non-capturing, because `regex.extractAll` would return a group instead of the whole match."""
    return re.sub(rf"(\\.|{CHARACTER_CLASS})|\((?:\?P?<\w+>|(?!\?))", lambda m: m[1] or "(?:", pattern)


@cache
def _extractor() -> cel.Expression:
    return _environment().compile("regex.extractAll(device.text, device.pattern)")


def _overloads() -> Iterator[tuple[str, list[cel.Type], cel.Type, Callable[..., Any]]]:
    """Yield each function's name, parameters, result type and implementation. A method's name starts with a dot."""
    box, items = cel.Type(_Boxed.DESCRIPTOR.full_name), cel.Type.List(cel.Type.DYN)
    text, number, truth, anything = cel.Type.STRING, cel.Type.INT, cel.Type.BOOL, cel.Type.DYN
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


@cache
def _environment() -> cel.Env:
    overloads: dict[str, list[cel.Overload]] = {}
    for index, (name, parameters, result, function) in enumerate(_overloads()):
        overload = cel.Overload(f"berth_{index}", result, parameters, is_member=name.startswith("."), impl=function)
        overloads.setdefault(name.removeprefix("."), []).append(overload)
    return cel.NewEnv(
        config=cel.NewEnvConfigFromYaml(_CONFIG),
        variables={"device": cel.Type.Map(cel.Type.STRING, cel.Type.DYN)},
        functions=[cel.FunctionDecl(name, each) for name, each in overloads.items()],
    )
