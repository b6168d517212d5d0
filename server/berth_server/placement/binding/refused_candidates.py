"""Remembers for a while on which candidates an item could not be bound, so that similar items try others first.

For example, a Pod's volume cannot be provisioned on node-1. That Node stays empty and keeps the best score, so every
retry would choose it again. `state.refusals` has the records that move it to the end of the ranking, and this module
decides when to publish one there:

- The candidate is unusable: a provisioner, a device driver or a kubelet has failed. That concerns one candidate, so the
  record is published at once. There is one record for each candidate and each direct owner of items, such as the
  ReplicaSet of one revision.
- The API server has refused a bind. That can have any reason, so only several refusals in a row suggest a policy that
  guards the candidate. There is one record for each candidate and tenant.

Any record is forgotten MEMORY_SECONDS after its last failure. A successful bind affects only the records of refusals:

- That of the bind's own candidate is forgotten.
- That of another candidate gets a second chance, once, if it concerns similar items. The refusals there may have had a
  general cause that is now fixed. So the record is withdrawn, but one more refusal can publish it again.
"""

from collections import OrderedDict
from collections.abc import Sequence
from dataclasses import replace
from itertools import count
from typing import Final, NamedTuple, TypeVar

from berth_server.kinds.pod.eligibility import is_rejected_by_kubelet
from berth_server.objects.candidate import PoolKey
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.objects.related import Related
from berth_server.objects.workload import Tenant, revision_name, tenant_of
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.timers import Timers
from berth_server.placement.context.updates import Update
from berth_server.state.refusals import REFUSAL, DeviceName, RefusedPlace

K = TypeVar("K")
IN_A_ROW: Final = 3
"""After this many refused binds on a candidate, its record is published."""
MEMORY_SECONDS: Final = 600.0
"""Longer than any backoff, so that an item's next attempt still knows of its last."""
MOST_TENANTS: Final = 256
MOST_OF_A_TENANT: Final = 256
"""The limit on a tenant's records, and on the subjects and devices of each. The oldest are forgotten."""


class _RecordKey(NamedTuple):
    """Identifies a record. Its name is also that of the related object which publishes it."""

    tenant: Tenant
    name: str
    """For refused binds, the candidate's UID. For an unusable candidate, its UID followed by the revision."""


class _Record(Mutable):
    """The failures on one candidate: either the refused binds of a tenant, or the other failures of one revision."""

    place: RefusedPlace
    """What is published: the candidate, and who avoids it. Its `subjects` name controllers and claims."""
    refusal_count: int = 0
    """The refused binds since the last successful one."""
    had_second_chance: bool = False
    """Whether the record was withdrawn once, because a similar item was bound on another candidate."""


class RefusedCandidates:
    """The only writer of the state's refusals."""

    def __init__(self, reader: Reader, ingest: Ingest, timers: Timers) -> None:
        self._reader = reader
        self._records_by_tenant: OrderedDict[Tenant, OrderedDict[str, _Record]] = OrderedDict()
        """Tenant -> a record's name -> the record. Both levels have the least recently used first."""
        self._expiries = timers.deadlines(self._forget)
        self._versions = count(1)
        ingest.subscribe(self._record_kubelet_rejection)

    def record_refusal(self, item: Item, candidate_uid: str) -> None:
        """Record a bind that the API server has refused."""
        key = _RecordKey(tenant_of(item), name=candidate_uid)
        record = self._find_or_create_and_renew(key, candidate_uid)
        record.refusal_count += 1

        place = record.place
        if item.owners:
            record.place = replace(place, subjects=_append_bounded(place.subjects, [revision_name(item)]))
        else:
            # Items without a controller count as similar if they have the same labels.
            record.place = replace(place, labels=_append_bounded(place.labels, [item.labels]))

        if record.refusal_count >= IN_A_ROW:
            self._publish(key, record)

    def record_success(self, item: Item, candidate_uid: str) -> None:
        """Record a successful bind. It ends the tenant's refusals there, and gives other candidates a second chance."""
        if not self._records_by_tenant:
            return
        tenant = tenant_of(item)
        records = self._records_by_tenant.get(tenant, OrderedDict())
        for name, record in list(records.items()):
            has_refusals_of_this_candidate = name == candidate_uid
            if has_refusals_of_this_candidate:
                self._forget(_RecordKey(tenant, name))
            elif _deserves_second_chance(record, item):
                record.refusal_count = min(record.refusal_count, IN_A_ROW - 1)
                record.had_second_chance = True
                self._withdraw(_RecordKey(tenant, name))

    def record_unusable(self, item: Item, candidate_uid: str, devices: Sequence[DeviceName] = ()) -> None:
        """Record that an item's claims did not become ready on a candidate, or that the candidate did not start it."""
        revision = revision_name(item)
        key = _RecordKey(tenant_of(item), name=f"{candidate_uid} {revision}")
        record = self._find_or_create_and_renew(key, candidate_uid)

        all_subjects = _append_bounded(record.place.subjects, [*item.claim_names, revision])
        all_devices = _append_bounded(record.place.devices, devices)
        record.place = replace(record.place, subjects=all_subjects, devices=all_devices)
        self._publish(key, record)

    def _record_kubelet_rejection(self, change: Update) -> None:
        """If a watch event shows that a kubelet has rejected its Pod, record the Node as unusable."""
        before = change.before
        after = change.after
        if before is None or after is None or before.stage is after.stage:
            return
        if is_rejected_by_kubelet(before, after):
            candidate = self._reader.state.candidate_named(after.pool, after.assigned_name)
            if candidate is not None:
                self.record_unusable(after, candidate.uid)

    # --- the records ----------------------------------------------------------------------------------------------

    def _find_or_create_and_renew(self, key: _RecordKey, candidate_uid: str) -> _Record:
        """Return a record as the most recently used one, with a new expiry. Forget the oldest beyond the limits."""
        records = self._records_by_tenant.setdefault(key.tenant, OrderedDict())
        record = records.setdefault(key.name, _Record(RefusedPlace(candidate_uid)))
        records.move_to_end(key.name)
        self._records_by_tenant.move_to_end(key.tenant)
        self._expiries.set(key, self._reader.clock.monotonic() + MEMORY_SECONDS)

        if len(records) > MOST_OF_A_TENANT:
            oldest_name = next(iter(records))
            self._forget(_RecordKey(key.tenant, oldest_name))
        if len(self._records_by_tenant) > MOST_TENANTS:
            self._forget_oldest_tenant()
        return record

    def _forget_oldest_tenant(self) -> None:
        tenant = next(iter(self._records_by_tenant))
        for name in list(self._records_by_tenant[tenant]):
            self._forget(_RecordKey(tenant, name))

    def _forget(self, key: _RecordKey) -> None:
        records = self._records_by_tenant[key.tenant]
        del records[key.name]
        if not records:
            del self._records_by_tenant[key.tenant]
        self._expiries.cancel(key)
        self._withdraw(key)

    def _publish(self, key: _RecordKey, record: _Record) -> None:
        """Store the record in the state, as a related object of the kind REFUSAL."""
        tenant = key.tenant
        pool = PoolKey(tenant.kind, namespace="", name="")
        version = next(self._versions)
        refusal = Related(pool, REFUSAL, tenant.namespace, key.name, uid="", version=version, value=record.place)
        self._reader.state.put_related(refusal)

    def _withdraw(self, key: _RecordKey) -> None:
        """Undo `_publish`."""
        self._reader.state.remove_related((key.tenant.kind, REFUSAL, key.tenant.namespace, key.name))


def _deserves_second_chance(record: _Record, bound_item: Item) -> bool:
    """Whether the record counts refused binds of items like `bound_item`, and has not had its second chance yet."""
    is_of_unusable_candidate = record.refusal_count == 0
    if is_of_unusable_candidate or record.had_second_chance:
        return False
    return record.place.concerns(bound_item, {revision_name(bound_item)})


def _append_bounded(known: tuple[K, ...], new: Sequence[K]) -> tuple[K, ...]:
    """Add or move `new` to the end, and drop the oldest entries beyond the limit."""
    older = [entry for entry in known if entry not in new]
    entries = (*older, *new)
    return entries[-MOST_OF_A_TENANT:]
