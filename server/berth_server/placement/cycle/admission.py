"""Predicts whether the API server would refuse items that exist only as manifests, also because of a quota."""

from collections.abc import Iterable, Iterator
from fractions import Fraction
from math import ceil
from typing import Final

from berth.amounts import of_item
from berth_server.api.verdict import Verdict, VerdictCode
from berth_server.objects.admission import Admitted, Charge
from berth_server.objects.item import Item, Stage
from berth_server.placement.context.reader import Reader

FORBIDDEN: Final = "Forbidden"
EXCEEDED_QUOTA: Final = "ExceededQuota"
_Limit = tuple[str, str]
"""A quota, and one key of its `spec.hard`."""


class Admission:
    """Checks the manifests of one request. `charge` adds an item to the quota usage that later checks see."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._used: dict[_Limit, int | Fraction] = {}

    def refusal(self, items: Iterable[Item], groups: Iterable[Admitted] = ()) -> Verdict | None:
        """Return why the API server would refuse one of the objects if all were created, or None if it would not."""
        new = [item for item in items if item.admitted is not None]
        for admitted in (*groups, *(item.admitted for item in new)):
            if admitted is not None and admitted.refusal:
                return Verdict(VerdictCode.REFUSED, FORBIDDEN, f"the API server would refuse it: {admitted.refusal}")
        asked: dict[_Limit, int | Fraction] = {}
        for _, charge in _charges(new):
            asked[_limit(charge)] = asked.get(_limit(charge), 0) + charge.amount
        for item, charge in _charges(new):
            if self._usage(charge) + asked[_limit(charge)] > charge.hard:
                return self._exceeded(item, charge, asked[_limit(charge)])
        return None

    def charge(self, items: Iterable[Item]) -> None:
        """Count the items as created."""
        for _, charge in _charges(items):
            self._used[_limit(charge)] = self._usage(charge) + charge.amount

    def _exceeded(self, item: Item, charge: Charge, asked: int | Fraction) -> Verdict:
        kind = self._reader.kind(item)
        amounts = asked, max(charge.hard - self._usage(charge), 0), charge.hard
        needs, free, hard = (of_item(kind.name, charge.resource, ceil(amount)) for amount in amounts)
        message = f"ResourceQuota {charge.quota} would refuse it: {charge.limit}: needs {needs}, free {free} of {hard}"
        return Verdict(VerdictCode.REFUSED, EXCEEDED_QUOTA, message)

    def _usage(self, charge: Charge) -> int | Fraction:
        if _limit(charge) not in self._used:
            self._used[_limit(charge)] = self._requested(charge) if charge.used is None else charge.used
        return self._used[_limit(charge)]

    def _requested(self, charge: Charge) -> int:
        """Sum the requests of the namespace's Pods, which are the items whose pool has no namespace."""
        namespace = charge.quota.partition("/")[0]
        return sum(
            dict(item.requests).get(charge.resource, 0)
            for item in self._reader.state.items.values()
            if item.namespace == namespace and not item.pool.namespace and item.stage is not Stage.TERMINAL
        )


def refusal_message(title: str, verdict: Verdict) -> str:
    """Return the message of a REFUSED verdict as a sentence about the object with that title."""
    return f"{title}: {verdict.message}."


def _charges(items: Iterable[Item]) -> Iterator[tuple[Item, Charge]]:
    return ((item, charge) for item in items if item.admitted is not None for charge in item.admitted.charges)


def _limit(charge: Charge) -> _Limit:
    return charge.quota, charge.limit
