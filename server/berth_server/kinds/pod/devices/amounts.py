"""Parses and formats the amounts of device capacities and counters, and completes the names of attributes.

Amounts are exact: 500m is the fraction 1/2, so adding up the shares of a device causes no rounding error.
"""

from fractions import Fraction
from math import ceil

from berth import amounts
from berth_server.kinds.pod.devices.objects import Quantity
from berth_server.objects import quantity
from berth_server.objects.faults import shown

Amount = int | Fraction


def amount_of(raw: Quantity) -> Amount:
    """Parse a quantity. Raises ValueError if it is malformed or negative."""
    parsed = quantity.parse_quantity(raw if isinstance(raw, str) else repr(raw))  # a JSON number is parsed as its text
    if parsed is None or parsed < 0:
        raise ValueError(f"{shown(raw)} is not a quantity of 0 or more, such as 500m or 2Gi")
    return parsed


def format_amount(amount: Amount) -> str:
    """Format an amount as a quantity, rounded up to 10^-9 as Kubernetes does."""
    if amount.denominator == 1:
        return amounts.amount(int(amount))
    milli = amount * 1000
    return f"{milli}m" if milli.denominator == 1 else f"{ceil(amount * 10**9)}n"


def qualify_with_driver(name: str, driver: str) -> str:
    """Return the full name of an attribute or capacity.

    A name without a domain is in the driver's domain: `memory` of the driver gpu.example.com is
    `gpu.example.com/memory`.
    """
    return name if "/" in name else f"{driver}/{name}"
