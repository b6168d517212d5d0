"""Predicts whether the API server would refuse to create items that exist only as manifests.

Dry runs and simulations use this. Each manifest comes with its `Admitted`, which has a refusal that concerns it alone,
and its *charges*: what it would count against each limit of a ResourceQuota. This module adds the charges up. For
example, a quota has 10 cpu left, and a request simulates three Pods of 4 cpu. Each Pod alone would be admitted, but the
third is refused.

A simulated rollout also deletes Pods, which `release` takes out of the usage.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from copy import deepcopy
from dataclasses import replace
from fractions import Fraction
from math import ceil, floor
from typing import Final

from berth.amounts import needed, rounded
from berth_server.api.verdict import Verdict, VerdictCode
from berth_server.objects.admission import Admitted, Charge
from berth_server.objects.item import Item, Stage
from berth_server.placement.context.reader import Reader

FORBIDDEN: Final = "Forbidden"
EXCEEDED_QUOTA: Final = "ExceededQuota"
_Limit = tuple[str, str]
"""A quota, and one key of its `spec.hard`."""


class Admission:
    """The usage of the quotas as one request changes it. `refusal` checks objects, and `charge` counts them.

    In both, `others` are the admissions of further objects that are no items.
    """

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._used: dict[_Limit, int | Fraction] = {}
        """The usage of each limit that has been needed so far, including what this request has charged and released."""
        self._requests: dict[str, Counter[str]] = {}
        """Namespace -> the total requests of its Pods when first needed.

        It is the usage of a quota without a status.
        """
        self._estimated: dict[_Limit, int | Fraction] = {}
        """For each limit: by how much `release` may have lowered the usage too far."""
        self.is_in_doubt = False
        """Whether an estimate of `release` may have decided a check."""

    def refusal(self, items: Iterable[Item], others: Sequence[Admitted] = ()) -> Verdict | None:
        """Return why the API server would refuse one of the objects if all were created, or None if it would not."""
        # Only an item from a manifest has an admission. The others exist already.
        new = [item for item in items if item.admitted is not None]
        for admitted in (*others, *(item.admitted for item in new)):
            if admitted is not None and admitted.refusal:
                return Verdict(VerdictCode.REFUSED, FORBIDDEN, f"the API server would refuse it: {admitted.refusal}")
        charges: dict[_Limit, Charge] = {}
        asked: dict[_Limit, int | Fraction] = {}
        for charge in _charges(new, others):
            charges.setdefault(_limit(charge), charge)
            asked[_limit(charge)] = asked.get(_limit(charge), 0) + charge.amount
        for charge in charges.values():
            total = self._usage(charge) + asked[_limit(charge)]
            estimated = self._estimated.get(_limit(charge))
            # If `release` has freed too much, the real total is higher by up to `estimated`.
            self.is_in_doubt |= estimated is not None and total + estimated > charge.hard
            if total > charge.hard:
                return self._exceeded(charge, asked[_limit(charge)])
        return None

    def charge(self, items: Iterable[Item], others: Sequence[Admitted] = ()) -> None:
        """Count the objects as created."""
        for charge in _charges(items, others):
            self._used[_limit(charge)] = self._usage(charge) + charge.amount

    def release(self, old: Item, successors: Sequence[Item], *, is_exact: bool = False) -> None:
        """Take an item of the cluster out of the quotas that cover its successors. Call it before it is removed.

        The successors are the manifests that replace `old`. The state has only the requests of an item, so its limits
        and devices are estimated from those of a successor. Set `is_exact` if the successor has the same template.
        """
        # For each limit: a successor, and that successor's charge against the limit.
        covering = {_limit(charge): (new, charge) for new in successors for charge in _charges([new], ())}
        for limit, (new, charge) in covering.items():
            amount = _share(old, new, charge)
            if _is_estimated(charge) and not is_exact:
                requested = dict(old.requests).get(charge.resource, 0)
                self._estimated[limit] = self._estimated.get(limit, 0) + amount - requested
            self._used[limit] = max(self._usage(charge) - amount, 0)

    def of_copy(self, old: Item, successor: Item) -> Admitted:
        """Return the admission of a copy of the cluster's item `old`. Its charges equal what `release` frees."""
        charges = (replace(charge, amount=_share(old, successor, charge)) for charge in _charges([successor], ()))
        return Admitted(manifest=b"", charges=tuple(charge for charge in charges if charge.amount))

    def checkpoint(self) -> Callable[[], None]:
        """Return a function that resets the usage to what it is now."""
        saved = dict(self._used), dict(self._requests), dict(self._estimated)

        def reset() -> None:
            self._used, self._requests, self._estimated = deepcopy(saved)

        return reset

    def _exceeded(self, charge: Charge, asked: int | Fraction) -> Verdict:
        free = floor(max(charge.hard - self._usage(charge), 0))
        needs, hard = (needed(charge.kind, charge.resource, ceil(amount)) for amount in (asked, charge.hard))
        amounts = f"needs {needs}, {rounded(charge.kind, charge.resource, free)} of {hard} free"
        message = f"ResourceQuota {charge.quota} would refuse it: {charge.limit}: {amounts}"
        return Verdict(VerdictCode.REFUSED, EXCEEDED_QUOTA, message)

    def _usage(self, charge: Charge) -> int | Fraction:
        if _limit(charge) not in self._used:
            # `used` is the usage in the quota's status, or None if it has none.
            self._used[_limit(charge)] = self._requested(charge) if charge.used is None else charge.used
        return self._used[_limit(charge)]

    def _requested(self, charge: Charge) -> int:
        """Sum the requests of the namespace's Pods, which are the items whose pool has no namespace."""
        namespace, _, _ = charge.quota.partition("/")  # the quota is given as `namespace/name`
        if namespace not in self._requests:
            total = self._requests[namespace] = Counter()
            for item in self._reader.state.items.values():
                if item.namespace == namespace and not item.pool.namespace and item.stage is not Stage.TERMINAL:
                    total.update(dict(item.requests))
        return self._requests[namespace][charge.resource]


def refusal_message(title: str, verdict: Verdict) -> str:
    """Return the message of a REFUSED verdict as a sentence about the object with that title."""
    return f"{title}: {verdict.message}."


def _charges(items: Iterable[Item], others: Sequence[Admitted]) -> Iterator[Charge]:
    """Yield the charges of all objects. A claim that a group shares is not charged to its members."""
    for admitted in others:
        yield from admitted.charges
    # The copies of a member share their admission, so each of its charges is visited once.
    copies: dict[tuple[int, int], list[Item]] = {}
    for item in items:
        copies.setdefault((id(item.admitted), id(item.draft_group)), []).append(item)
    for alike in copies.values():
        item = alike[0]
        # `draft_group` is the PodGroup of a member that is given as a manifest, if that group has claims.
        shared = () if item.draft_group is None else [entry.name for entry in item.draft_group.claims]
        if item.admitted is None:
            continue
        for charge in item.admitted.charges:
            if charge.entry not in shared:  # `entry` names the claim that is charged, or is ""
                yield replace(charge, amount=charge.amount * len(alike)) if len(alike) > 1 else charge


def _is_estimated(charge: Charge) -> bool:
    """Whether a charge is for a claim or for `limits`, which the state does not keep for the cluster's items."""
    return bool(charge.entry) or charge.limit.startswith("limits.")


def _share(old: Item, new: Item, charge: Charge) -> int | Fraction:
    """Return what the cluster's item `old` counts against the limit of `charge`, a charge of its successor `new`.

    An estimate keeps the successor's ratio. If `new` requests 2 cpu with a limit of 4, and `old` requests 1 cpu, then
    `old` is taken to have a limit of 2.
    """
    requested, of_new = (dict(item.requests).get(charge.resource, 0) for item in (old, new))
    if not _is_estimated(charge):
        return requested
    return charge.amount * Fraction(requested, of_new) if requested and of_new else charge.amount


def _limit(charge: Charge) -> _Limit:
    return charge.quota, charge.limit
