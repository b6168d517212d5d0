"""Remembers for a while on which candidates an item could not be bound, so that similar items try others first.

For example, a Pod's volume cannot be provisioned on node-1. That Node stays empty and keeps the best score, so every
retry would choose it again. `state.refusals` has the records that move it to the end of the ranking, and this module
decides when to *publish* one there:

- `unusable`: a provisioner, a device driver or a kubelet has failed. That concerns one place, so it counts at once.
- `refused`: the API server has refused a bind. That can have any reason, so only several refusals in a row suggest a
  policy that guards the candidate.

A *tenant* is the items of one kind in one namespace. A *revision* is the items of one direct owner, such as a
ReplicaSet.
"""

from collections import OrderedDict
from collections.abc import Sequence
from dataclasses import replace
from itertools import count
from typing import Final, TypeVar

from berth_server.kinds.pod.eligibility import is_rejected_by_kubelet
from berth_server.objects.candidate import PoolKey
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.objects.related import Related
from berth_server.objects.workload import Tenant, revision_name, tenant_of
from berth_server.placement.context.ingest import Ingest, Update
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.timers import Timers
from berth_server.state.refusals import REFUSAL, DeviceName, RefusedPlace

K = TypeVar("K")
IN_A_ROW: Final = 3
"""After this many refused binds on a candidate, its record is published."""
MEMORY_SECONDS: Final = 600.0
"""Longer than any backoff, so that an item's next attempt still knows of its last."""
MOST_TENANTS: Final = 256
MOST_OF_A_TENANT: Final = 256
"""The limit on a tenant's records, and on the subjects and devices of each. The oldest are forgotten."""


class _Record(Mutable):
    """The failures on one candidate: all refused binds of a tenant, or else the `unusable` ones of one revision."""

    place: RefusedPlace
    """What is published: the candidate, and who avoids it. Its `subjects` name controllers and claims."""
    binds: int = 0
    """The refused binds since the last successful one."""
    is_retested: bool = False
    """Whether the record was withdrawn once, because a similar item was bound on another candidate."""


class RefusedCandidates:
    """The only writer of the state's refusals."""

    def __init__(self, reader: Reader, ingest: Ingest, timers: Timers) -> None:
        self._reader = reader
        self._tenants: OrderedDict[Tenant, OrderedDict[str, _Record]] = OrderedDict()
        """Tenant -> a record's name -> the record. Both levels have the least recently used first.

        The name is the candidate's UID. For `unusable`, the revision follows it.
        """
        self._expiry = timers.deadlines(self._forget)
        self._serial = count(1)
        ingest.subscribe(self._updated)

    def refused(self, item: Item, candidate_uid: str) -> None:
        """Record a refused bind."""
        record = self._renewed(tenant_of(item), candidate_uid, candidate_uid)
        record.binds += 1
        if item.owners:
            record.place = replace(record.place, subjects=_latest(record.place.subjects, [revision_name(item)]))
        else:
            # Items without a controller count as similar if they have the same labels.
            record.place = replace(record.place, labels=_latest(record.place.labels, [item.labels]))
        if record.binds >= IN_A_ROW:
            self._publish(tenant_of(item), candidate_uid, record)

    def bound(self, item: Item, candidate_uid: str) -> None:
        """Record a successful bind. It ends the tenant's refusals there, and gives other candidates a second chance."""
        if not self._tenants:
            return
        tenant = tenant_of(item)
        records = self._tenants.get(tenant, OrderedDict())
        for name, record in list(records.items()):
            if name == candidate_uid:
                self._forget((tenant, name))
            elif _deserves_retest(record, item):
                # The refusals there may have had a general cause that is now fixed. So withdraw the record, but let one
                # more refusal publish it again.
                record.binds = min(record.binds, IN_A_ROW - 1)
                record.is_retested = True
                self._withdraw(tenant, name)

    def unusable(self, item: Item, candidate_uid: str, devices: Sequence[DeviceName] = ()) -> None:
        """Record that an item's claims did not become ready on a candidate, or that the candidate did not start it."""
        name = f"{candidate_uid} {revision_name(item)}"
        claims = item.claim_names
        record = self._renewed(tenant_of(item), name, candidate_uid)
        subjects = _latest(record.place.subjects, [*claims, revision_name(item)])
        record.place = replace(record.place, subjects=subjects, devices=_latest(record.place.devices, devices))
        self._publish(tenant_of(item), name, record)

    def _updated(self, change: Update) -> None:
        """Record each Pod that its kubelet has rejected."""
        before = change.before
        after = change.after
        if before is None or after is None or before.stage is after.stage:
            return
        if is_rejected_by_kubelet(before, after):
            candidate = self._reader.state.candidate_named(after.pool, after.assigned_name)
            if candidate is not None:
                self.unusable(after, candidate.uid)

    def _renewed(self, tenant: Tenant, name: str, candidate_uid: str) -> _Record:
        """Return the record with this name, which is created if needed and is now the newest. Enforce the limits."""
        records = self._tenants.setdefault(tenant, OrderedDict())
        record = records.setdefault(name, _Record(RefusedPlace(candidate_uid)))
        records.move_to_end(name)
        self._tenants.move_to_end(tenant)
        self._expiry.set((tenant, name), self._reader.clock.monotonic() + MEMORY_SECONDS)
        if len(records) > MOST_OF_A_TENANT:
            self._forget((tenant, next(iter(records))))
        if len(self._tenants) > MOST_TENANTS:
            oldest, names = next(iter(self._tenants.items()))
            for other in list(names):
                self._forget((oldest, other))
        return record

    def _forget(self, key: tuple[Tenant, str]) -> None:
        tenant, name = key
        del self._tenants[tenant][name]
        if not self._tenants[tenant]:
            del self._tenants[tenant]
        self._expiry.cancel(key)
        self._withdraw(tenant, name)

    def _publish(self, tenant: Tenant, name: str, record: _Record) -> None:
        """Store the record in the state, as a related object of the kind REFUSAL."""
        near = PoolKey(tenant.kind, namespace="", name="")
        version = next(self._serial)
        refusal = Related(near, REFUSAL, tenant.namespace, name, uid="", version=version, value=record.place)
        self._reader.state.put_related(refusal)

    def _withdraw(self, tenant: Tenant, name: str) -> None:
        self._reader.state.remove_related((tenant.kind, REFUSAL, tenant.namespace, name))


def _deserves_retest(record: _Record, bound: Item) -> bool:
    """Whether the record counts refused binds of items like `bound`, and has not had its second chance yet."""
    return record.binds > 0 and not record.is_retested and record.place.concerns(bound, {revision_name(bound)})


def _latest(known: tuple[K, ...], new: Sequence[K]) -> tuple[K, ...]:
    """Add or move `new` to the end, and drop the oldest beyond the limit."""
    return (*(entry for entry in known if entry not in new), *new)[-MOST_OF_A_TENANT:]
