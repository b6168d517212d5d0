"""Formats resource amounts, for the server's messages, the command line and the page alike.

`kind` is always the kind of the item, Pod or Run, because only a Pod's cpu is counted in millicores.
"""

from collections.abc import Callable, Mapping
from fractions import Fraction
from math import ceil, floor
from typing import Final

_BINARY_UNITS: Final = {"Ki": 2**10, "Mi": 2**20, "Gi": 2**30, "Ti": 2**40, "Pi": 2**50, "Ei": 2**60}
_DECIMAL_UNITS: Final = {"k": 10**3, "M": 10**6, "G": 10**9, "T": 10**12, "P": 10**15, "E": 10**18}
_ALL_UNITS: Final = _BINARY_UNITS | _DECIMAL_UNITS
_SMALLEST_WITH_UNIT: Final = 10**6
"""Smaller amounts are usually counts, and nobody writes 1Ki GPUs or 1k Pods."""
_MAX_DIGITS: Final = 4
"""A request with more digits than this is rounded."""


def amount(value: int) -> str:
    """Format an amount exactly, as the shortest quantity: 16Gi for 17179869184, 16G for 16000000000, 12 for 12."""
    if value < _SMALLEST_WITH_UNIT:
        return str(value)
    exact_texts = []
    for suffix, unit in _ALL_UNITS.items():
        if value % unit == 0:
            exact_texts.append(f"{value // unit}{suffix}")
    # The binary units come first, so that they win a tie in the number of digits.
    return min(exact_texts, key=_count_digits, default=str(value))


def of_item(kind: str, resource: str, value: int) -> str:
    """Format an amount of a resource for an item of `kind` (Run or Pod). For a Pod's cpu, `value` is in millicores."""
    if not _is_in_millicores(kind, resource):
        return amount(value)
    cores, millicores = divmod(value, 1000)
    return f"{value}m" if millicores else f"{cores}"


def rounded(kind: str, resource: str, value: int) -> str:
    """Format an amount that a candidate has, such as its free memory: `15.6Gi`.

    It is rounded down, and `needed` rounds a request up, so that a shortage never looks like two equal amounts.
    """
    if value < 0:  # an overcommitted candidate; rounding a negative amount down rounds its size up
        return f"-{needed(kind, resource, -value)}"
    if _may_be_rounded(kind, resource, value):
        return _in_binary_unit(value, round_to_integer=floor)
    return of_item(kind, resource, value)


def side_by_side(kind: str, resource: str, part: int, whole: int) -> tuple[str, str]:
    """Format two amounts so that they look equal only if they are: 15500Mi of 15524Mi, and not 15.1Gi of 15.1Gi."""
    part_text = rounded(kind, resource, part)
    whole_text = rounded(kind, resource, whole)
    look_equal = part_text.replace(".0", "") == whole_text.replace(".0", "")  # 2.0Gi is a little more than 2Gi
    if part == whole or not look_equal:
        return part_text, whole_text
    for suffix, unit in (("Gi", 2**30), ("Mi", 2**20), ("Ki", 2**10)):
        if part // unit != whole // unit:
            return f"{part // unit}{suffix}", f"{whole // unit}{suffix}"
    return str(part), str(whole)


def needed(kind: str, resource: str, value: int) -> str:
    """Format a request. It stays exact so that its author recognizes it, unless it is long: then it is rounded up."""
    exact_text = of_item(kind, resource, value)
    if _count_digits(exact_text) > _MAX_DIGITS and _may_be_rounded(kind, resource, value):
        return _in_binary_unit(value, round_to_integer=ceil)
    return exact_text


def _is_in_millicores(kind: str, resource: str) -> bool:
    return kind == "Pod" and resource == "cpu"


def _may_be_rounded(kind: str, resource: str, value: int) -> bool:
    return value >= _SMALLEST_WITH_UNIT and not _is_in_millicores(kind, resource)


def _count_digits(text: str) -> int:
    return sum(character.isdigit() for character in text)


def _in_binary_unit(value: int, round_to_integer: Callable[[Fraction], int]) -> str:
    """Format an amount in its largest binary unit: `2Gi` if that is exact, or else with one decimal, as in `2.0Gi`."""
    fitting_suffixes = [suffix for suffix, unit in _BINARY_UNITS.items() if unit <= value]
    suffix = fitting_suffixes[-1]
    unit = _BINARY_UNITS[suffix]
    if value % unit == 0:
        return f"{value // unit}{suffix}"

    in_tenths = round_to_integer(Fraction(10 * value, unit))
    whole, tenths = divmod(in_tenths, 10)
    return f"{whole}.{tenths}{suffix}"


def listed(amounts: Mapping[str, int], kind: str = "Run") -> str:
    """Format several amounts, sorted by name: `gpu=2, memory=16Gi`."""
    return ", ".join(f"{name}={needed(kind, name, amounts[name])}" for name in sorted(amounts))


def requested(requests: Mapping[str, int], kind: str) -> str:
    """Format the requests of an item like `listed`, without the `pods=1` that every Pod has."""
    shown_requests = dict(requests)
    if kind == "Pod":
        shown_requests.pop("pods", None)
    return listed(shown_requests, kind)


def shortage(kind: str, resource: str, needs: int, free: int) -> str:
    """Format what an item of `kind` lacks: `memory: needs 64Gi, 16Gi free`."""
    return f"{resource}: needs {needed(kind, resource, needs)}, {rounded(kind, resource, free)} free"


def is_extended(resource: str) -> bool:
    """Whether a Pod's resource is an extended one, such as nvidia.com/gpu."""
    return "/" in resource and "kubernetes.io/" not in resource
