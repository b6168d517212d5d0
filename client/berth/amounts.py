"""Formats resource amounts, for the server's messages, the command line and the page alike."""

from collections.abc import Mapping
from typing import Final

_UNITS: Final = (
    *((f"{prefix}i", 1024**power) for power, prefix in enumerate("KMGTPE", 1)),
    *((prefix, 1000**power) for power, prefix in enumerate("kMGTPE", 1)),
)
_SMALLEST_SCALED: Final = 10**6
"""Smaller amounts are usually counts, and nobody writes 1Ki GPUs or 1k Pods."""
_GIB: Final = 2**30


def amount(value: int) -> str:
    """Format an amount exactly, as the shortest quantity: 16Gi for 17179869184, 16G for 16000000000, 12 for 12."""
    if value < _SMALLEST_SCALED:
        return str(value)
    exact = [f"{value // unit}{suffix}" for suffix, unit in _UNITS if not value % unit]
    return min(exact, key=lambda text: len(text.removesuffix("i")), default=str(value))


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


def requested(requests: Mapping[str, int], kind: str) -> str:
    """Format the requests of an item like `listed`, without the `pods=1` that every Pod has."""
    return listed({name: value for name, value in requests.items() if (kind, name) != ("Pod", "pods")}, kind)


def shortage(kind: str, resource: str, needs: int, free: int) -> str:
    """Format what an item of `kind` lacks: `memory: needs 64Gi, free 16Gi`."""
    return f"{resource}: needs {of_item(kind, resource, needs)}, free {of_item(kind, resource, free)}"


def is_extended(resource: str) -> bool:
    """Whether a Pod's resource is an extended one, such as nvidia.com/gpu."""
    return "/" in resource and "kubernetes.io/" not in resource
