"""The Kind implementation for Runs. It delegates to the other modules of this package."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import ClassVar

from berth_server.framework.eligibility import Ineligibility, IneligibleReason, Settled
from berth_server.framework.kind import Kind, Messages, Seen
from berth_server.framework.profile import Factory
from berth_server.kinds.run import eligibility, writes
from berth_server.kinds.run.candidate import candidate_of
from berth_server.kinds.run.item import item_of
from berth_server.kinds.run.messages import MESSAGES
from berth_server.kinds.run.node import node_of
from berth_server.kinds.run.objects import FOLLOWS, RUN, PersistentWorkspace, Run, RunStatus
from berth_server.kinds.run.plugins import PLUGINS
from berth_server.kinds.run.spec import RUNS, TOPOLOGY_KEY, parsed
from berth_server.kinds.run.workspace import workspace_of
from berth_server.objects.candidate import Candidate, PoolKey
from berth_server.objects.faults import Fault
from berth_server.objects.followed import Followed
from berth_server.objects.item import Item
from berth_server.objects.quantity import whole_units
from berth_server.objects.related import Related, RelatedKey
from berth_server.objects.resources import BaseNode, BasePod, Resource
from berth_server.objects.writes import StatusPatch, Write


class RunKind(Kind):
    """Runs on Runtime Pods."""

    NAME: ClassVar[str] = RUN
    MESSAGES: ClassVar[Messages] = MESSAGES
    PLUGINS: ClassVar[Sequence[Factory]] = PLUGINS
    follows: Sequence[Followed]

    def __init__(self, *, required: bool = False) -> None:
        """With `required`, the server is not ready until the Run API is served."""
        self.follows = [replace(each, addon=False) if required and each.kind == RUN else each for each in FOLLOWS]

    def translate(self, resource: Resource, *, monotonic: float, before: Item | None) -> Seen:
        """See Kind."""
        if isinstance(resource, Run):
            return self.kept.added_to(item_of(resource, monotonic=monotonic, before=before), resource)
        if isinstance(resource, BasePod):
            return self.kept.added_to(candidate_of(resource), resource)
        if isinstance(resource, BaseNode):
            return node_of(resource)
        return workspace_of(resource) if isinstance(resource, PersistentWorkspace) else None

    def is_assigned(self, resource: Resource, candidate: Candidate) -> bool:
        """See Kind. Falls back to the Pod's name, because the CRD of kruntimes v0.0.3 prunes the UID."""
        assert isinstance(resource, Run)
        status = resource.status or RunStatus()
        if status.assigned_pod_uid:
            return status.assigned_pod_uid == candidate.uid
        return status.assigned_pod == candidate.name

    def ineligibility(self, item: Item, *, wall: int, monotonic: float) -> Ineligibility | None:
        """See Kind."""
        return eligibility.ineligibility(item, wall=wall, monotonic=monotonic)

    def settled(self, item: Item) -> Settled | None:
        """See Kind."""
        return eligibility.settled(item)

    def delayed(self, item: Item, *, wall: int, monotonic: float) -> Settled | None:
        """See Kind. The delay is the backoff between two execution attempts of the Run."""
        return eligibility.delayed(item, wall=wall, monotonic=monotonic)

    def is_queued(self, item: Item) -> bool:
        """See Kind."""
        return eligibility.is_queued(item)

    def concerns(self, item: Item) -> object:
        """See Kind."""
        return item.labels, item.group, item.attempt, item.status

    def fault(self, item: Item) -> Fault | None:
        """See Kind."""
        return parsed(item).fault

    def unevaluable(self, item: Item) -> tuple[str, str] | None:
        """See Kind."""
        if self.fault(item) is None and not item.pool.name:
            return IneligibleReason.NO_RUNTIME.value, "spec.runtime is empty"
        return super().unevaluable(item)

    def is_independent(self, item: Item) -> bool:
        """See Kind. A later Run can invalidate this Run's required affinity or anti-affinity.

        A required affinity term may be waived only while no other Run matches it, and a later Run can match an
        anti-affinity term.
        """
        spec = parsed(item)
        return not (spec.required_affinity or spec.required_anti)

    def uncompiled(self, item: Item) -> int:
        """See Kind."""
        return parsed(item).uncompiled_anti

    def is_unclaimed(self, item: Item) -> bool:
        """See Kind. A Run has started once runtimed, the agent in its Runtime Pod, sets the phase to Running."""
        return item.phase == "Scheduled"

    def assignment(self, candidate: Candidate) -> Write:
        """See Kind."""
        return writes.assignment(candidate)

    def waiting(self, message: str, reason: str = "", nominated: str | None = None) -> StatusPatch:  # noqa: ARG002 -- see Kind
        """See Kind. A Run has one reason for waiting, and no nomination."""
        return writes.waiting(message)

    def end(self, reason: str, message: str) -> StatusPatch:
        """See Kind."""
        return writes.end(reason, message)

    def unassigned(self, reason: str, message: str) -> StatusPatch:
        """See Kind."""
        return writes.unassigned(reason, message)

    def invalidate(self, sent: int) -> StatusPatch:
        """See Kind."""
        return writes.invalidate(sent)

    def describe_member(self, pool: PoolKey) -> str:
        """See Kind."""
        return f"a Runtime Pod of runtime {pool.name}"

    def describe_pool(self, pool: PoolKey, name: str) -> str:
        """See Kind."""
        return f"Runtime Pod {name} of runtime {pool.name} in namespace {pool.namespace}"

    def pool_metadata(self, pool: PoolKey) -> Mapping[str, str]:
        """See Kind."""
        return {"namespace": pool.namespace, "runtime": pool.name}

    def replica(
        self, candidate: Candidate, name: str, related: Mapping[RelatedKey, Related]
    ) -> tuple[Candidate, list[Related]]:
        """See Kind. The replica is on the same Node, and therefore in the same topology domains."""
        del related
        return replace(candidate, name=name, labels={**(candidate.labels or {}), TOPOLOGY_KEY: name}), []

    def cordoned(self, candidate: Candidate) -> Candidate:
        """See Kind. A Runtime Pod is cordoned by setting its `runs` capacity to 0."""
        return replace(candidate, capacity={**(candidate.capacity or {}), RUNS: 0})

    def units(self, resource: str, quantity: str) -> int | None:
        """See Kind."""
        del resource
        return whole_units(quantity)
