"""Implements Kubernetes' CEL types Quantity and Semver, as in `quantity("1Gi").isLessThan(quantity("2Gi"))`.

The CEL library accepts only protobuf messages as custom types, and cannot tell two message types apart in overloads.
Quantities and versions therefore share one message, called a *box*. It is protobuf's `Mixin`, used only for its two
string fields: `root` holds the type, and `name` the value in a canonical form that makes `==` work.
"""

from fractions import Fraction
from typing import Any, Final

from google.protobuf.api_pb2 import Mixin

from berth_server.kinds.pod.devices.semver import Version, parse_version
from berth_server.objects.quantity import parse_quantity

Box = Mixin
BOX_TYPE_NAME: Final[str] = Box.DESCRIPTOR.full_name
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
