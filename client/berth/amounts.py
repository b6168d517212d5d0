"""Formats resource amounts, for the server's messages, the command line and the page alike.

`kind` is always the kind of the item, Pod or Run, because only a Pod's cpu is counted in millicores.
"""

from collections.abc import Callable, Mapping
from fractions import Fraction
from math import ceil, floor
from typing import Final

# Each suffix with its value: ("Ki", 1024), ("Mi", 1024**2) and so on, then ("k", 1000), ("M", 1000**2) and so on.
_UNITS: Final = (
    *((f"{prefix}i", 1024**power) for power, prefix in enumerate("KMGTPE", 1)),
    *((prefix, 1000**power) for power, prefix in enumerate("kMGTPE", 1)),
)
_SMALLEST_SCALED: Final = 10**6
"""Smaller amounts are usually counts, and nobody writes 1Ki GPUs or 1k Pods."""
_MAX_DIGITS: Final = 4
"""A request with more digits than this is rounded."""


def amount(value: int) -> str:
    """Format an amount exactly, as the shortest quantity: 16Gi for 17179869184, 16G for 16000000000, 12 for 12."""
    if value < _SMALLEST_SCALED:
        return str(value)
    exact = [f"{value // unit}{suffix}" for suffix, unit in _UNITS if value % unit == 0]
    # The "i" does not count towards the length, so that a binary unit wins a tie.
    return min(exact, key=lambda text: len(text.removesuffix("i")), default=str(value))


def of_item(kind: str, resource: str, value: int) -> str:
    """Format an amount of a resource for an item of `kind` (Run or Pod). For a Pod's cpu, `value` is in millicores."""
    if kind == "Pod" and resource == "cpu":
        return f"{value // 1000}" if value % 1000 == 0 else f"{value}m"
    return amount(value)


def rounded(kind: str, resource: str, value: int) -> str:
    """Format an amount that a candidate has, such as its free memory: `15.6Gi`.

    It is rounded down, and `needed` rounds a request up, so that a shortage never looks like two equal amounts.
    """
    if value < 0:  # an overcommitted candidate; rounding a negative amount down rounds its size up
        return f"-{needed(kind, resource, -value)}"
    return _scaled(value, floor) if _is_large(kind, resource, value) else of_item(kind, resource, value)


def needed(kind: str, resource: str, value: int) -> str:
    """Format a request. It stays exact so that its author recognizes it, unless it is long: then it is rounded up."""
    exact = of_item(kind, resource, value)
    is_long = sum(map(str.isdigit, exact)) > _MAX_DIGITS
    return _scaled(value, ceil) if is_long and _is_large(kind, resource, value) else exact


def _is_large(kind: str, resource: str, value: int) -> bool:
    return value >= _SMALLEST_SCALED and (kind, resource) != ("Pod", "cpu")


def _scaled(value: int, to_integer: Callable[[Fraction], int]) -> str:
    """Format an amount in its largest binary unit: `2Gi` if that is exact, or else with one decimal, as in `2.0Gi`."""
    unit, suffix = max((unit, suffix) for suffix, unit in _UNITS if suffix.endswith("i") and unit <= value)
    if value % unit == 0:
        return f"{value // unit}{suffix}"
    whole, tenths = divmod(to_integer(Fraction(10 * value, unit)), 10)
    return f"{whole}.{tenths}{suffix}"


def listed(amounts: Mapping[str, int], kind: str = "Run") -> str:
    """Format several amounts, sorted by name: `gpu=2, memory=16Gi`."""
    return ", ".join(f"{name}={needed(kind, name, amounts[name])}" for name in sorted(amounts))


def requested(requests: Mapping[str, int], kind: str) -> str:
    """Format the requests of an item like `listed`, without the `pods=1` that every Pod has."""
    return listed({name: value for name, value in requests.items() if (kind, name) != ("Pod", "pods")}, kind)


def shortage(kind: str, resource: str, needs: int, free: int) -> str:
    """Format what an item of `kind` lacks: `memory: needs 64Gi, 16Gi free`."""
    return f"{resource}: needs {needed(kind, resource, needs)}, {rounded(kind, resource, free)} free"


def is_extended(resource: str) -> bool:
    """Whether a Pod's resource is an extended one, such as nvidia.com/gpu."""
    return "/" in resource and "kubernetes.io/" not in resource
