"""Formats resource amounts, with binary suffixes such as Gi where they apply."""

from collections.abc import Mapping
from typing import Final

_BINARY: Final = (("Ti", 2**40), ("Gi", 2**30), ("Mi", 2**20), ("Ki", 2**10))
_GIB: Final = 2**30


def amount(value: int) -> str:
    """Format an amount without rounding: 16Gi for 17179869184, 12 for 12."""
    for suffix, unit in _BINARY:
        if value and not value % unit:
            return f"{value // unit}{suffix}"
    return str(value)


def of_item(kind: str, resource: str, value: int) -> str:
    """Format an amount of a resource for an item of `kind` (Run or Pod). For a Pod's cpu, `value` is in millicores."""
    if kind == "Pod" and resource == "cpu":
        return f"{value // 1000}" if not value % 1000 else f"{value}m"
    return amount(value)


def rounded(kind: str, resource: str, value: int) -> str:
    """Format an amount for an overview: above 1Gi, it is rounded to a tenth of a Gi."""
    return f"{value / _GIB:.1f}Gi" if value > _GIB and value % _GIB else of_item(kind, resource, value)


def listed(amounts: Mapping[str, int], kind: str = "Run") -> str:
    """Format several amounts, sorted by name: `gpu=2, memory=16Gi`."""
    return ", ".join(f"{name}={of_item(kind, name, amounts[name])}" for name in sorted(amounts))
