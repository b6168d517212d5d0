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
_Amount = int | Fraction
_Limit = tuple[str, str]
"""A quota, and one key of its `spec.hard`, such as ("team-a/compute", "requests.cpu")."""


class Admission:
    """The usage of the quotas as one request changes it. `refusal` checks objects, and `charge` counts them.

    In both, `others` are the admissions of further objects that are no items.
    """

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._usage_by_limit: dict[_Limit, _Amount] = {}
        """Filled on first use. It includes what this request has charged and released."""
        self._requests_by_namespace: dict[str, Counter[str]] = {}
        """The total requests of a namespace's Pods, summed on first use. A quota without a status has this usage."""
        self._uncertainty_by_limit: dict[_Limit, _Amount] = {}
        """By how much the estimates of `release` may have lowered the usage too far."""
        self.is_in_doubt = False
        """Whether an estimate of `release` may have decided a check."""

    def refusal(self, items: Iterable[Item], others: Sequence[Admitted] = ()) -> Verdict | None:
        """Return why the API server would refuse one of the objects if all were created, or None if it would not."""
        # Only an item from a manifest has an admission. The others exist already.
        new_items = [item for item in items if item.admitted is not None]
        return _first_own_refusal(new_items, others) or self._quota_refusal(new_items, others)

    def _quota_refusal(self, new_items: Sequence[Item], others: Sequence[Admitted]) -> Verdict | None:
        for charge in _sum_by_limit(_charges_of_all(new_items, others)):
            total = self._usage(charge) + charge.amount

            uncertainty = self._uncertainty_by_limit.get(_limit_of(charge))
            if uncertainty is not None and total + uncertainty > charge.hard:
                self.is_in_doubt = True

            if total > charge.hard:
                return self._exceeded_verdict(charge)
        return None

    def _exceeded_verdict(self, charge: Charge) -> Verdict:
        free_amount = floor(max(charge.hard - self._usage(charge), 0))
        needs = needed(charge.kind, charge.resource, ceil(charge.amount))
        hard = needed(charge.kind, charge.resource, ceil(charge.hard))
        free = rounded(charge.kind, charge.resource, free_amount)
        message = f"ResourceQuota {charge.quota} would refuse it: {charge.limit}: needs {needs}, {free} of {hard} free"
        return Verdict(VerdictCode.REFUSED, EXCEEDED_QUOTA, message)

    def charge(self, items: Iterable[Item], others: Sequence[Admitted] = ()) -> None:
        """Count the objects as created."""
        for charge in _charges_of_all(items, others):
            self._usage_by_limit[_limit_of(charge)] = self._usage(charge) + charge.amount

    def release(self, old: Item, successors: Sequence[Item], *, is_exact: bool = False) -> None:
        """Take an item of the cluster out of the quotas that cover its successors. Call it before it is removed.

        The successors are the manifests that replace `old`. The state has only the requests of an item, so its limits
        and devices are estimated from those of a successor. Set `is_exact` if the successor has the same template.
        """
        # Each limit is released once, even if several successors count against it.
        example_by_limit: dict[_Limit, tuple[Item, Charge]] = {}
        for successor in successors:
            for charge in _charges_of_item(successor):
                example_by_limit[_limit_of(charge)] = successor, charge

        for limit, (successor, charge) in example_by_limit.items():
            freed = _amount_of_old_item(old, successor, charge)
            if _needs_estimate(charge) and not is_exact:
                uncertainty = freed - _request_of(old, charge.resource)
                self._uncertainty_by_limit[limit] = self._uncertainty_by_limit.get(limit, 0) + uncertainty
            self._usage_by_limit[limit] = max(self._usage(charge) - freed, 0)

    def of_copy(self, old: Item, successor: Item) -> Admitted:
        """Return the admission of a copy of the cluster's item `old`. Its charges equal what `release` frees."""
        charges = []
        for charge in _charges_of_item(successor):
            amount = _amount_of_old_item(old, successor, charge)
            if amount:
                charges.append(replace(charge, amount=amount))
        return Admitted(manifest=b"", charges=tuple(charges))

    def checkpoint(self) -> Callable[[], None]:
        """Return a function that resets the usage to what it is now."""
        usage = dict(self._usage_by_limit)
        requests = dict(self._requests_by_namespace)
        uncertainty = dict(self._uncertainty_by_limit)

        def reset() -> None:
            self._usage_by_limit = dict(usage)
            self._requests_by_namespace = deepcopy(requests)
            self._uncertainty_by_limit = dict(uncertainty)

        return reset

    def _usage(self, charge: Charge) -> _Amount:
        """Return how much is used of the limit that `charge` counts against."""
        limit = _limit_of(charge)
        if limit not in self._usage_by_limit:
            self._usage_by_limit[limit] = self._usage_in_cluster(charge)
        return self._usage_by_limit[limit]

    def _usage_in_cluster(self, charge: Charge) -> _Amount:
        if charge.used is not None:
            return charge.used  # from the quota's status
        namespace, _, _quota_name = charge.quota.partition("/")
        if namespace not in self._requests_by_namespace:
            self._requests_by_namespace[namespace] = self._sum_pod_requests(namespace)
        return self._requests_by_namespace[namespace][charge.resource]

    def _sum_pod_requests(self, namespace: str) -> Counter[str]:
        total: Counter[str] = Counter()
        for item in self._reader.state.items.values():
            if item.namespace != namespace:
                continue
            is_pod = not item.pool.namespace  # a Run's pool belongs to a namespace, and the pool of Nodes does not
            if is_pod and item.stage is not Stage.TERMINAL:
                total.update(dict(item.requests))
        return total


def refusal_message(title: str, verdict: Verdict) -> str:
    """Return the message of a REFUSED verdict as a sentence about the object with that title."""
    return f"{title}: {verdict.message}."


def _first_own_refusal(items: Sequence[Item], others: Sequence[Admitted]) -> Verdict | None:
    """Return the verdict on the first object that the API server would refuse even if it were created alone."""
    of_items = [item.admitted for item in items if item.admitted is not None]
    for admitted in (*others, *of_items):
        if admitted.refusal:
            return Verdict(VerdictCode.REFUSED, FORBIDDEN, f"the API server would refuse it: {admitted.refusal}")
    return None


def _charges_of_all(items: Iterable[Item], others: Sequence[Admitted]) -> Iterator[Charge]:
    for admitted in others:
        yield from admitted.charges

    # The 1,000 copies of a member share their admission. So multiply its charges, and do not visit each copy.
    copies_by_admission: dict[tuple[int, int], list[Item]] = {}
    for item in items:
        copies_by_admission.setdefault((id(item.admitted), id(item.draft_group)), []).append(item)
    for copies in copies_by_admission.values():
        for charge in _charges_of_item(copies[0]):
            yield charge if len(copies) == 1 else replace(charge, amount=charge.amount * len(copies))


def _charges_of_item(item: Item) -> list[Charge]:
    """Return an item's charges. A claim that the item's group shares is not charged to each member."""
    if item.admitted is None:
        return []
    group = item.draft_group  # the PodGroup of a member that is given as a manifest, if that group has claims
    shared_claims = [] if group is None else [claim.name for claim in group.claims]
    return [charge for charge in item.admitted.charges if charge.entry not in shared_claims]


def _sum_by_limit(charges: Iterable[Charge]) -> list[Charge]:
    """Return one charge for each limit, with the sum of the amounts."""
    first_charges: dict[_Limit, Charge] = {}
    sums: dict[_Limit, _Amount] = {}
    for charge in charges:
        limit = _limit_of(charge)
        first_charges.setdefault(limit, charge)
        sums[limit] = sums.get(limit, 0) + charge.amount
    return [replace(charge, amount=sums[limit]) for limit, charge in first_charges.items()]


def _amount_of_old_item(old: Item, successor: Item, charge: Charge) -> _Amount:
    """Return what the cluster's item `old` counts against the limit of `charge`, which is a charge of its successor.

    An estimate keeps the successor's ratio. If the successor requests 2 cpu with a limit of 4, and `old` requests
    1 cpu, then `old` is taken to have a limit of 2.
    """
    old_request = _request_of(old, charge.resource)
    if not _needs_estimate(charge):
        return old_request
    new_request = _request_of(successor, charge.resource)
    if old_request and new_request:
        return charge.amount * Fraction(old_request, new_request)
    return charge.amount


def _needs_estimate(charge: Charge) -> bool:
    """Whether a charge is for a claim or for `limits`, which the state does not keep for the cluster's items."""
    is_for_claim = bool(charge.entry)
    return is_for_claim or charge.limit.startswith("limits.")


def _request_of(item: Item, resource: str) -> int:
    return dict(item.requests).get(resource, 0)


def _limit_of(charge: Charge) -> _Limit:
    return charge.quota, charge.limit
