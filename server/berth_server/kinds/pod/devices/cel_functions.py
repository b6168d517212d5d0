"""Extends the CEL library with the functions that Kubernetes offers in selectors.

These are the functions for quantities, versions, regular expressions and lists. There are two environments, because
the library's type checker refuses some of what Kubernetes accepts: one checks an expression, and the other runs it.

The CEL library accepts only protobuf messages as custom types, and cannot tell two message types apart in overloads.
Quantities and versions therefore share one message, called a *box*. It is protobuf's `Mixin`, used only for its two
string fields: `root` holds the type, and `name` the value in a canonical form that makes `==` work.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator
from fractions import Fraction
from functools import cache
from typing import Any, Final, NamedTuple

from cel_expr_python import cel
from google.protobuf.api_pb2 import Mixin

from berth_server.kinds.pod.devices.cel_call_cost import MAP_INSERT
from berth_server.kinds.pod.devices.cel_regex import without_capturing_groups
from berth_server.kinds.pod.devices.semver import Version, parse_version
from berth_server.objects.quantity import parse_quantity

_EXTENSIONS: Final = ("bindings", "optional", "strings", "lists", "sets", "regex")

_ANY: Final = cel.Type.DYN
_BOOL: Final = cel.Type.BOOL
_STRING: Final = cel.Type.STRING

Box = Mixin
BOX_TYPE_NAME: Final[str] = Box.DESCRIPTOR.full_name


class _Overload(NamedTuple):
    """One signature of a function."""

    name: str
    """The name of a method starts with a dot. Its receiver is the first parameter."""
    parameters: list[cel.Type]
    result: cel.Type
    implementation: Callable[..., Any]


@cache
def compiler_environment() -> cel.Env:
    """Return the environment that parses expressions and checks their types."""
    includes = _Overload(".includes", [_ANY, _ANY], _BOOL, _includes)
    return _build_environment((*_EXTENSIONS, "two-var-comprehensions"), [*_common_overloads(), includes])


@cache
def runtime_environment() -> cel.Env:
    """Return the environment that evaluates selectors."""
    return _build_environment(_EXTENSIONS, [*_common_overloads(), *_runtime_overloads()])


def _build_environment(extensions: Iterable[str], overloads: Iterable[_Overload]) -> cel.Env:
    overloads_by_name: dict[str, list[cel.Overload]] = {}
    for number, (name, parameters, result, implementation) in enumerate(overloads):
        is_method = name.startswith(".")
        overload = cel.Overload(f"berth_{number}", result, parameters, is_member=is_method, impl=implementation)
        overloads_by_name.setdefault(name.removeprefix("."), []).append(overload)

    config = {"extensions": [{"name": name} for name in extensions]}
    return cel.NewEnv(
        config=cel.NewEnvConfigFromYaml(json.dumps(config)),
        variables={"device": cel.Type.Map(_STRING, _ANY)},
        functions=[cel.FunctionDecl(name, declared) for name, declared in overloads_by_name.items()],
    )


# --- the signatures -----------------------------------------------------------------------------------------------

_INT: Final = cel.Type.INT
_LIST: Final = cel.Type.List(_ANY)
_MAP: Final = cel.Type.Map(_ANY, _ANY)
_BOX: Final = cel.Type(BOX_TYPE_NAME)
"""The type of both quantities and versions."""


def _common_overloads() -> Iterator[_Overload]:
    """Yield the functions that are the same in both environments."""
    yield _Overload("quantity", [_STRING], _BOX, quantity)
    yield _Overload("isQuantity", [_STRING], _BOOL, _as_predicate(quantity))
    for parameters in ([_STRING], [_STRING, _BOOL]):
        yield _Overload("semver", parameters, _BOX, semver)
        yield _Overload("isSemver", parameters, _BOOL, _as_predicate(semver))

    yield _Overload(".compareTo", [_BOX, _BOX], _INT, compare)
    yield _Overload(".isGreaterThan", [_BOX, _BOX], _BOOL, lambda one, other: compare(one, other) > 0)
    yield _Overload(".isLessThan", [_BOX, _BOX], _BOOL, lambda one, other: compare(one, other) < 0)

    for operand in (_BOX, _INT):
        yield _Overload(".add", [_BOX, operand], _BOX, add)
        yield _Overload(".sub", [_BOX, operand], _BOX, subtract)
    yield _Overload("sign", [_BOX], _INT, sign)
    yield _Overload(".sign", [_BOX], _INT, sign)
    yield _Overload(".asInteger", [_BOX], _INT, as_integer)
    yield _Overload(".isInteger", [_BOX], _BOOL, _as_predicate(as_integer))
    yield _Overload(".asApproximateFloat", [_BOX], cel.Type.DOUBLE, lambda box: float(unbox_quantity(box)))

    yield _Overload(".major", [_BOX], _INT, lambda box: unbox_version(box).major)
    yield _Overload(".minor", [_BOX], _INT, lambda box: unbox_version(box).minor)
    yield _Overload(".patch", [_BOX], _INT, lambda box: unbox_version(box).patch)

    yield _Overload(".find", [_STRING, _STRING], _STRING, _find_first)
    yield _Overload(".findAll", [_STRING, _STRING], _LIST, _find_all)
    yield _Overload(".findAll", [_STRING, _STRING, _INT], _LIST, _find_all)

    yield _Overload(".sum", [_LIST], _ANY, sum)
    yield _Overload(".min", [_LIST], _ANY, min)
    yield _Overload(".max", [_LIST], _ANY, max)
    yield _Overload(".isSorted", [_LIST], _BOOL, lambda items: items == sorted(items))


def _runtime_overloads() -> Iterator[_Overload]:
    """Yield the functions that take values of any type. At run time, the library needs an overload for each type."""
    key_types = (_BOOL, _INT, cel.Type.UINT, _STRING)
    time_types = (cel.Type.DURATION, cel.Type.TIMESTAMP)
    all_types = (*key_types, *time_types, cel.Type.DOUBLE, cel.Type.BYTES, cel.Type.NULL, _BOX, _LIST, _MAP)
    for value_type in all_types:
        yield _Overload(".indexOf", [_LIST, value_type], _INT, _index_of)
        yield _Overload(".lastIndexOf", [_LIST, value_type], _INT, _last_index_of)
        for receiver_type in all_types:
            yield _Overload(".includes", [receiver_type, value_type], _BOOL, _includes)
        # transformMap and transformMapEntry expand to this function, which the library declares but lacks.
        for key_type in key_types:
            yield _Overload(MAP_INSERT, [_MAP, key_type, value_type], _MAP, _insert_entry)
    yield _Overload(MAP_INSERT, [_MAP, _MAP], _MAP, _merge_maps)


# --- strings, lists and maps --------------------------------------------------------------------------------------

_NOT_FOUND: Final = -1
"""The result of `indexOf` for an item that is not in the list."""


def _as_predicate(function: Callable[..., object]) -> Callable[..., bool]:
    """Return a predicate for whether `function` accepts its arguments, as `isQuantity` is for `quantity`."""

    def check(*arguments: Any) -> bool:
        try:
            function(*arguments)
        except ValueError:
            return False
        return True

    return check


def _find_first(text: str, pattern: str) -> str:
    matches = _find_all(text, pattern)
    return matches[0] if matches else ""


def _find_all(text: str, pattern: str, limit: int = -1) -> list[str]:
    """Return the first `limit` matches, or all of them if the limit is negative."""
    # With a capturing group, `regex.extractAll` would return the group instead of the whole match.
    arguments = {"text": text, "pattern": without_capturing_groups(pattern)}
    result = _extract_all_program().eval(data={"device": arguments})
    matches: Any = result.plain_value()
    if result.type() == cel.Type.ERROR:
        raise ValueError(reword_error(matches))
    return list(matches if limit < 0 else matches[:limit])


@cache
def _extract_all_program() -> cel.Expression:
    """Return a program that matches with the library's RE2, which has Kubernetes' syntax and runs in linear time.

    The arguments are passed in `device`, which is the environment's only variable.
    """
    return compiler_environment().compile("regex.extractAll(device.text, device.pattern)")


def _index_of(items: list[Any], wanted: Any) -> int:
    return min(_indexes_of(items, wanted), default=_NOT_FOUND)


def _last_index_of(items: list[Any], wanted: Any) -> int:
    return max(_indexes_of(items, wanted), default=_NOT_FOUND)


def _includes(attribute: Any, wanted: Any) -> bool:
    """Treat a single value as a list of one, so that a selector keeps working when its attribute becomes a list."""
    items = attribute if isinstance(attribute, list) else [attribute]
    return any(_is_equal(item, wanted) for item in items)


def _indexes_of(items: list[Any], wanted: Any) -> list[int]:
    return [index for index, item in enumerate(items) if _is_equal(item, wanted)]


def _is_equal(one: Any, other: Any) -> bool:
    """Compare as CEL does: numbers of different types can be equal, but true is not 1."""
    return bool(one == other) and isinstance(one, bool) == isinstance(other, bool)


def _insert_entry(entries: dict[Any, Any], key: Any, value: Any) -> dict[Any, Any]:
    return _merge_maps(entries, {key: value})


def _merge_maps(entries: dict[Any, Any], more: dict[Any, Any]) -> dict[Any, Any]:
    """Return the entries of both maps. Raises ValueError if the maps share a key."""
    for key in entries.keys() & more.keys():
        raise ValueError(f"insert failed: key {key} already exists")
    return entries | more


# --- quantities and versions --------------------------------------------------------------------------------------

_QUANTITY: Final = "quantity"
_VERSION: Final = "version"


def box_quantity(value: int | Fraction) -> Box:
    """Wrap a number as a CEL quantity."""
    return Box(root=_QUANTITY, name=str(value))


def box_version(value: Version) -> Box:
    """Wrap a version as a CEL version."""
    return Box(root=_VERSION, name=str(value))


def unbox_quantity(box: Box) -> Fraction:
    """Return the number in a box. Raises ValueError if the box holds a version."""
    _require_type(box, _QUANTITY)
    return Fraction(box.name)


def unbox_version(box: Box) -> Version:
    """Return the version in a box. Raises ValueError if the box holds a quantity."""
    _require_type(box, _VERSION)
    return parse_version(box.name)


def _require_type(box: Box, expected: str) -> None:
    if box.root != expected:
        raise ValueError(f"expected a {expected}, not a {box.root}")


def quantity(text: str) -> Box:
    """Implement `quantity("500m")`."""
    value = parse_quantity(text)
    if value is None:
        raise ValueError(f"{text!r} is not a quantity, such as 500m or 2Gi")
    return box_quantity(value)


def semver(text: str, normalize: bool = False) -> Box:  # noqa: FBT001, FBT002 -- CEL passes it by position
    """Implement `semver("1.2.3")`."""
    return box_version(parse_version(text, normalize=normalize))


def compare(one: Box, other: Box) -> int:
    """Return -1, 0 or 1 if `one` is less than, equal to or greater than `other`. Both must be of the same type."""
    if one.root == _QUANTITY:
        return _compare_values(unbox_quantity(one), unbox_quantity(other))
    return _compare_values(unbox_version(one), unbox_version(other))


def sign(box: Box) -> int:
    """Return -1, 0 or 1 for a quantity that is negative, zero or positive."""
    return _compare_values(unbox_quantity(box), 0)


def _compare_values(one: Any, other: Any) -> int:
    if one > other:
        return 1
    if one < other:
        return -1
    return 0


def add(box: Box, operand: Box | int) -> Box:
    """Add a quantity or an integer to a quantity."""
    return box_quantity(unbox_quantity(box) + _number_of(operand))


def subtract(box: Box, operand: Box | int) -> Box:
    """Subtract a quantity or an integer from a quantity."""
    return box_quantity(unbox_quantity(box) - _number_of(operand))


def _number_of(operand: Box | int) -> int | Fraction:
    return operand if isinstance(operand, int) else unbox_quantity(operand)


def as_integer(box: Box) -> int:
    """Return a quantity as an int64. Raises ValueError if it has a fraction or is too large."""
    number = unbox_quantity(box)
    if number.denominator != 1 or not -(2**63) <= number < 2**63:
        raise ValueError("the quantity is not an int64")
    return int(number)


# --- error messages -----------------------------------------------------------------------------------------------

_STATUS: Final = re.compile(r"^[A-Z_]+: (ERROR: <input>:)?| \[[A-Z_]+\]$")
"""Matches the status code that the library puts before or after a message, such as `INVALID_ARGUMENT: `."""
_MISSING_KEY: Final = re.compile(r'Key not found in map : "?(.*?)"?$')
_MAX_MESSAGE: Final = 400
"""Error messages are cut to this length, because one may quote a long string and is cached for each device."""


def reword_error(error: object) -> str:
    """Return the message for an exception of the library, or for the error value of an evaluation.

    The message is for users: one line, without status codes, and with a fix if one is known.
    """
    first_line, _, _ = str(error).partition("\n")
    text = _STATUS.sub("", first_line[:_MAX_MESSAGE])

    missing_key = _MISSING_KEY.match(text)
    if missing_key:
        return f"no such key: {missing_key[1]}; guard it with has(), or use .? and orValue()"
    if BOX_TYPE_NAME in text:
        # The message names the protobuf type in which Berth wraps quantities and versions.
        text = text.replace(BOX_TYPE_NAME, "quantity or version")
        return f"{text}; compare them with compareTo(), isGreaterThan() or isLessThan()"
    return text
