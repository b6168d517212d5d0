"""Predicts whether the API server would refuse to create items that exist only as manifests.

Dry runs and simulations use this. Each manifest comes with its `Admitted`, which has a refusal that concerns it alone,
and what it would be charged for each key of a ResourceQuota. This module adds the charges up. For example, a quota has
10 cpu left, and a request simulates three Pods of 4 cpu. Each Pod alone would be admitted, but the third is refused.

A simulated rollout also deletes Pods, which `release` takes out of the usage. The state has only the requests of these
Pods, so what their containers' limits and their claims free is an estimate, made from the Pods that replace them.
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
_QuotaKey = tuple[str, str]
"""A quota, and one key of its `spec.hard`, such as ("team-a/compute", "requests.cpu")."""


class ResourceQuotaCheck:
    """The usage of the quotas as one request changes it. `refusal` checks objects, and `charge` counts them.

    In both, `others` has the `Admitted` of each manifest that is not an item, such as a PodGroup.
    """

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._usage_by_key: dict[_QuotaKey, _Amount] = {}
        """Filled on first use. It includes what this request has charged and released."""
        self._requests_by_namespace: dict[str, Counter[str]] = {}
        """The total requests of a namespace's Pods, summed on first use. A quota without a status has this usage."""
        self._uncertainty_by_key: dict[_QuotaKey, _Amount] = {}
        """By how much the estimates of `release` may have lowered the usage too far."""
        self.is_in_doubt = False
        """Whether a check might have had another result without an estimate. Callers then add a caveat."""

    def refusal(self, items: Iterable[Item], others: Sequence[Admitted] = ()) -> Verdict | None:
        """Return why the API server would refuse one of the objects if all were created, or None if it would not."""
        # Only an item from a manifest has an admission. The others exist already.
        new_items = [item for item in items if item.admitted is not None]
        return _first_own_refusal(new_items, others) or self._quota_refusal(new_items, others)

    def _quota_refusal(self, new_items: Sequence[Item], others: Sequence[Admitted]) -> Verdict | None:
        for charge in _sum_by_key(_charges_of_all(new_items, others)):
            total = self._usage(charge) + charge.amount

            uncertainty = self._uncertainty_by_key.get(_quota_key_of(charge))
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
            self._usage_by_key[_quota_key_of(charge)] = self._usage(charge) + charge.amount

    def release(self, old: Item, successors: Sequence[Item], *, is_exact: bool = False) -> None:
        """Take an item of the cluster out of the quotas that cover its successors. Call it before it is removed.

        The successors are the manifests that replace `old`. If they have its template, set `is_exact`: the estimates
        are then certain.
        """
        # Each quota key is released once, even if several successors count against it.
        example_by_key: dict[_QuotaKey, tuple[Item, Charge]] = {}
        for successor in successors:
            for charge in _charges_of_item(successor):
                example_by_key[_quota_key_of(charge)] = successor, charge

        for key, (successor, charge) in example_by_key.items():
            freed = _amount_of_old_item(old, successor, charge)
            if _needs_estimate(charge) and not is_exact:
                uncertainty = freed - _request_of(old, charge.resource)
                self._uncertainty_by_key[key] = self._uncertainty_by_key.get(key, 0) + uncertainty
            self._usage_by_key[key] = max(self._usage(charge) - freed, 0)

    def of_copy(self, old: Item, successor: Item) -> Admitted:
        """Return the `Admitted` for a Pod that a forecast creates again as a copy of the cluster's Pod `old`.

        The copy has no manifest, so it is charged what `release` frees for `old`.
        """
        charges = []
        for charge in _charges_of_item(successor):
            amount = _amount_of_old_item(old, successor, charge)
            if amount:
                charges.append(replace(charge, amount=amount))
        return Admitted(manifest=b"", charges=tuple(charges))

    def checkpoint(self) -> Callable[[], None]:
        """Return a function that resets the usage to what it is now."""
        usage = dict(self._usage_by_key)
        requests = dict(self._requests_by_namespace)
        uncertainty = dict(self._uncertainty_by_key)

        def reset() -> None:
            self._usage_by_key = dict(usage)
            self._requests_by_namespace = deepcopy(requests)
            self._uncertainty_by_key = dict(uncertainty)

        return reset

    def _usage(self, charge: Charge) -> _Amount:
        """Return how much is used of the quota key that `charge` counts against."""
        key = _quota_key_of(charge)
        if key not in self._usage_by_key:
            self._usage_by_key[key] = self._usage_in_cluster(charge)
        return self._usage_by_key[key]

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
    """Return an item's charges. A claim that the item's group shares is not charged to each member.

    The charge for a claim has the claim's name in `spec.resourceClaims` as its `entry`.
    """
    if item.admitted is None:
        return []
    group = item.draft_group  # the PodGroup of a member that is given as a manifest, if that group has claims
    shared_claims = [] if group is None else [claim.name for claim in group.claims]
    return [charge for charge in item.admitted.charges if charge.entry not in shared_claims]


def _sum_by_key(charges: Iterable[Charge]) -> list[Charge]:
    """Return one charge for each quota key, with the sum of the amounts."""
    first_charges: dict[_QuotaKey, Charge] = {}
    sums: dict[_QuotaKey, _Amount] = {}
    for charge in charges:
        key = _quota_key_of(charge)
        first_charges.setdefault(key, charge)
        sums[key] = sums.get(key, 0) + charge.amount
    return [replace(charge, amount=sums[key]) for key, charge in first_charges.items()]


def _amount_of_old_item(old: Item, successor: Item, charge: Charge) -> _Amount:
    """Return what the cluster's item `old` counts against the quota key of its successor's `charge`.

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
    """Whether a charge is for a claim or a container's limit, which the state does not keep for an item."""
    is_for_claim = bool(charge.entry)
    return is_for_claim or charge.limit.startswith("limits.")


def _request_of(item: Item, resource: str) -> int:
    return dict(item.requests).get(resource, 0)


def _quota_key_of(charge: Charge) -> _QuotaKey:
    return charge.quota, charge.limit
