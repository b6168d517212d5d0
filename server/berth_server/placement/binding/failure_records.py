"""Adds up the binds that were refused, are slow or have an unknown outcome, so that `brake` can tell what to pause.

Each such bind is counted for its item, and in three scopes:

- the item's workload, such as the Pods of one ReplicaSet;
- its tenant, which is all items of its kind in its namespace. This catches many Jobs of one Pod each;
- its kind, such as "Pod". This catches a right that Berth has lost.
"""

from collections.abc import Callable
from math import inf
from typing import Final

import msgspec

from berth_server.objects.frozen import Mutable
from berth_server.objects.workload import Tenant, Workload
from berth_server.placement.binding.failures import BindFailure

MOST_STALLED_OF_WORKLOAD: Final = 32
MOST_STALLED_OF_TENANT: Final = 128
MOST_STALLED_OF_KIND: Final = 256
"""A workload is paused when any of its scopes has reached its limit of stalled binds."""

KindName = str
BindScope = Workload | Tenant | KindName

MIN_RETRIES_WITH_KEPT_PLACE: Final = 6
"""For how many retries an item keeps its place after a failed bind.

With the usual backoff, these take 35 s. An item that still fails then must let others have its place.
"""
MIN_SECONDS_WITH_KEPT_PLACE: Final = 30.0
"""For how long an item keeps its place at least, even if its retries come faster, as when a gang's backoff is reset."""


class ItemFailures(Mutable):
    """The failed binds of one item.

    The record tells whether the item may keep its place for another retry, and under which workload the brake counts
    it.
    """

    count: int = 0
    """How many binds have failed, by a refusal or otherwise. It starts again after a long time without a failure."""
    in_pre_bind: bool = False
    """Whether the last bind failed before the assignment was sent."""
    first_at: float = -inf
    """The monotonic time of the first failure in `count`."""
    at: float = -inf
    """The monotonic time of the last failure."""
    reservation_id: str = ""
    """The reservation of the last failure, so that no failure is counted twice."""
    refused_in_workload: Workload | None = None
    """The workload under which the item's refusal is recorded, or None if it was never refused."""
    status: str = ""
    """How the API server has refused the last bind, such as `403 Forbidden`. Empty after another failure."""
    is_final: bool = False
    """The `BindFailure.is_final` of the last failure."""

    @property
    def has_used_up_retries(self) -> bool:
        """Whether the item has failed so often, and for so long, that its place is no longer kept."""
        return self.count > MIN_RETRIES_WITH_KEPT_PLACE and self.at - self.first_at >= MIN_SECONDS_WITH_KEPT_PLACE


class ScopeRecord(Mutable):
    """The troubled binds of one scope."""

    stalled: set[str] = msgspec.field(default_factory=set)
    """The UIDs of the items whose bind has stalled."""
    refused: set[str] = msgspec.field(default_factory=set)
    """The UIDs of the items that were refused since the scope's last success."""
    cause: BindFailure | None = None
    """For a tenant or a kind: the failure that has engaged its brake, or None if the brake is not engaged."""
    next_probe_at: float = -inf
    """For a tenant whose brake is engaged: the monotonic time from which one of its entries may be tried again."""


class ScopeRecords:
    """The records of all scopes.

    A record exists only while it has a refused or a stalled item, and has a `cause` only while it has a refused item.
    """

    def __init__(self, on_brake_released: Callable[[], None]) -> None:
        self._on_brake_released = on_brake_released
        self._records: dict[BindScope, ScopeRecord] = {}

    @property
    def is_empty(self) -> bool:
        """Whether no scope has a refused or a stalled item."""
        return not self._records

    def get(self, scope: BindScope) -> ScopeRecord:
        """Return the record of a scope. If it has none, return an empty record that is not stored."""
        return self._records.get(scope) or ScopeRecord()

    # --- refused binds --------------------------------------------------------------------------------------------

    def add_refusal(self, scope: BindScope, uid: str) -> ScopeRecord:
        """Record a refused item in one scope, and return the scope's record."""
        record = self._records.setdefault(scope, ScopeRecord())
        record.refused.add(uid)
        return record

    def remove_refusal(self, workload: Workload, uid: str) -> None:
        """Remove a refused item from all scopes of its workload."""
        for scope in scopes_of(workload):
            self.get(scope).refused.discard(uid)
            self._clean_up(scope)

    def clear_refusals(self, scope: BindScope) -> None:
        """Remove all refused items of one scope, which releases its brake."""
        self.get(scope).refused.clear()
        self._clean_up(scope)

    def causes_of_braked_tenants(self) -> dict[Tenant, BindFailure]:
        """Return the tenants whose brake is engaged, each with its cause."""
        causes = {}
        for scope, record in self._records.items():
            if isinstance(scope, Tenant) and record.cause is not None:
                causes[scope] = record.cause
        return causes

    # --- stalled binds --------------------------------------------------------------------------------------------

    def add_stall(self, workload: Workload, uid: str) -> None:
        """Record the stalled bind of an item in all scopes of its workload."""
        for scope in scopes_of(workload):
            record = self._records.setdefault(scope, ScopeRecord())
            record.stalled.add(uid)

    def remove_stall(self, workload: Workload, uid: str) -> None:
        """Undo `add_stall`."""
        for scope in scopes_of(workload):
            self.get(scope).stalled.discard(uid)
            self._clean_up(scope)

    def has_too_many_stalls(self, workload: Workload) -> bool:
        """Whether so many binds have stalled that no entry of the workload may be tried."""
        tenant = workload.tenant
        stalls_of_tenant = len(self.get(tenant).stalled)
        if stalls_of_tenant == 0:
            return False  # even the limit of the kind spares a tenant whose own binds go well
        return (
            len(self.get(workload).stalled) >= MOST_STALLED_OF_WORKLOAD
            or stalls_of_tenant >= MOST_STALLED_OF_TENANT
            or len(self.get(tenant.kind).stalled) >= MOST_STALLED_OF_KIND
        )

    def stalls_of_paused_tenants(self) -> dict[Tenant, int]:
        """Return the tenants in which a workload has too many stalls, each with its number of stalled binds."""
        stall_counts = {}
        for scope in self._records:
            if isinstance(scope, Workload) and self.has_too_many_stalls(scope):
                stall_counts[scope.tenant] = len(self.get(scope.tenant).stalled)
        return stall_counts

    def _clean_up(self, scope: BindScope) -> None:
        """Release a scope's brake if it has no refused item left, and drop its record if that is empty."""
        record = self.get(scope)
        if record.cause is not None and not record.refused:
            record.cause = None
            self._on_brake_released()
        if not record.refused and not record.stalled:
            self._records.pop(scope, None)


def scopes_of(workload: Workload) -> tuple[BindScope, ...]:
    """Return the three scopes in which a bind of this workload is recorded."""
    return workload, workload.tenant, workload.tenant.kind
