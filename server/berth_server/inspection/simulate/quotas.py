"""Counts the items that a simulation creates against the ResourceQuotas of their namespaces."""

from collections.abc import Iterable
from fractions import Fraction
from math import ceil
from typing import Final

from berth_server.framework.admission import Charge
from berth_server.framework.kind import Kind
from berth_server.objects.item import Stage
from berth_server.state.cluster import ClusterState

EXCEEDED_QUOTA: Final = "ExceededQuota"


class Quotas:
    """The usage of each limit of each quota during one simulation."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._used: dict[tuple[str, str], int | Fraction] = {}

    def refusal(self, kind: Kind, charges: Iterable[Charge]) -> str:
        """Return why a quota would refuse these charges together, or "" if none would."""
        asked: dict[tuple[str, str], int | Fraction] = {}
        last = {}
        for each in charges:
            key = each.quota, each.limit
            asked[key], last[key] = asked.get(key, 0) + each.amount, each
        for key, each in last.items():
            if (used := self._usage(each)) + asked[key] > each.hard:
                needs, free, hard = (
                    kind.format_quantity(each.resource, ceil(amount))
                    for amount in (asked[key], max(each.hard - used, 0), each.hard)
                )
                return f"ResourceQuota {each.quota} would refuse it: {each.limit}: needs {needs}, free {free} of {hard}"
        return ""

    def charge(self, charges: Iterable[Charge]) -> None:
        """Add to the usage."""
        for each in charges:
            self._used[each.quota, each.limit] = self._usage(each) + each.amount

    def _usage(self, charge: Charge) -> int | Fraction:
        key = charge.quota, charge.limit
        if key not in self._used:
            self._used[key] = self._requested(charge) if charge.used is None else charge.used
        return self._used[key]

    def _requested(self, charge: Charge) -> int:
        """Sum the requests of the namespace's Pods, which are the items whose pool has no namespace."""
        namespace = charge.quota.partition("/")[0]
        return sum(
            dict(item.requests).get(charge.resource, 0)
            for item in self._state.items.values()
            if item.namespace == namespace and not item.pool.namespace and item.stage is not Stage.TERMINAL
        )
