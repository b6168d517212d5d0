"""Parses `spec.resources` of a Run. Runs request whole units, such as `gpu: 1` or `memory: 2Gi`, but never `500m`.

Nothing here raises. A problem is added to `faults`, either as unsupported (the value may come from a newer CRD) or as
invalid (a user's mistake).
"""

from fractions import Fraction
from typing import Final

from berth_server.kinds.run.messages import INVALID_RESOURCES
from berth_server.kinds.run.objects import RUNS
from berth_server.kinds.run.spec_fields import typed_field
from berth_server.objects.faults import Faults, shown
from berth_server.objects.quantity import MAX_REQUEST, parse_quantity

DEFAULT_REQUESTS: Final = ((RUNS, 1),)


def parse_requests(raw_resources: object, faults: Faults) -> tuple[tuple[str, int], ...]:
    """Return the nonzero requests, sorted by name. They include `runs`, which is 1 unless the Run requests more.

    If any request is malformed, the result is DEFAULT_REQUESTS, so that the Run still occupies one of `runs`.
    """
    resources = typed_field(dict, raw_resources, "spec.resources", faults)
    if resources is None:
        return DEFAULT_REQUESTS
    raw_requests = typed_field(dict, resources.get("requests"), "spec.resources.requests", faults) or {}

    requests: dict[str, int] = dict(DEFAULT_REQUESTS)
    has_malformed_request = False
    for name, raw_amount in raw_requests.items():
        units = _parse_units(raw_amount, f"spec.resources.requests.{name}", faults)
        if units is None:
            has_malformed_request = True  # go on, so that `faults` learns of every problem
        elif units > 0:
            requests[name] = units

    if has_malformed_request:
        return DEFAULT_REQUESTS
    return tuple(sorted(requests.items()))


def _parse_units(raw: object, path: str, faults: Faults) -> int | None:
    """Parse a request into whole units, or report a problem and return None."""
    if raw is None:
        return 0
    if isinstance(raw, bool | dict | list):
        faults.unsupported(path, raw)
        return None

    amount = _parse_amount(raw)
    if isinstance(amount, int) and 0 <= amount <= MAX_REQUEST:
        return amount
    faults.invalid(INVALID_RESOURCES, path, f"{shown(raw)} {_describe_problem(amount)}")
    return None


def _parse_amount(raw: object) -> int | Fraction | None:
    """Parse a JSON string or number. The result is a Fraction for an amount such as 500m, and None if malformed."""
    if isinstance(raw, str):
        return parse_quantity(raw)
    if isinstance(raw, int):
        return raw
    return parse_quantity(repr(raw))  # a float is parsed as its text


def _describe_problem(amount: int | Fraction | None) -> str:
    if amount is None:
        return "is not a quantity; write a whole number such as 1, 4k or 2Ki"
    if amount < 0:
        return "is negative; write 0 or more"
    if amount > MAX_REQUEST:
        return f"is larger than the maximum of {MAX_REQUEST}"
    return "is not a whole number; Run resources are counted in whole units"
