"""A third kind of item, for tests: Actors, each of which takes one seat of a Worker of its namespace."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, ClassVar

import msgspec

from berth_server.framework.eligibility import AlreadyAssigned, Settled
from berth_server.framework.kind import Kind, Messages, Seen, Share
from berth_server.framework.profile import Factory
from berth_server.objects.candidate import Candidate, CandidateRef, PoolKey
from berth_server.objects.changes import ChangeKind
from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.item import Item, Stage
from berth_server.objects.quantity import whole_units
from berth_server.objects.related import Related, RelatedKey
from berth_server.objects.resources import Resource
from berth_server.objects.writes import StatusPatch
from berth_server.state.view import View
from testkit.fakes.toy_plugin import Seats

ACTOR, WORKER = "Actor.toys.dev", "Worker.toys.dev"


class Actor(Resource, frozen=True, rename="camel"):
    """`status.worker` names its assigned Worker."""

    kind: ClassVar[str] = ACTOR
    status: dict[str, Any] = msgspec.field(default_factory=dict)


class Worker(Resource, frozen=True, rename="camel"):
    """`spec.seats` is the number of Actors that fit on it."""

    kind: ClassVar[str] = WORKER
    spec: dict[str, int] = msgspec.field(default_factory=dict)


class ToyKind(Kind):
    """Implements `framework.kind.Kind`."""

    NAME: ClassVar[str] = ACTOR
    MESSAGES: ClassVar[Messages] = Messages(
        "actors",
        "workers",
        "NoWorkers",
        "actors/status",
        causes=dict.fromkeys(ChangeKind, "run_changed"),
    )
    follows: Sequence[Followed] = (
        Followed(Api(WORKER, "toys.dev"), Worker, Role.CANDIDATE),
        Followed(Api(ACTOR, "toys.dev"), Actor, Role.ITEM),
    )
    PLUGINS: ClassVar[Sequence[Factory]] = (Seats,)

    def translate(self, resource: Resource, *, monotonic: float, before: Item | None) -> Seen:
        meta = resource.metadata
        pool = PoolKey(ACTOR, meta.namespace, "")
        if isinstance(resource, Worker):
            return Candidate(meta.uid, WORKER, pool, meta.name, meta.version, dict(resource.spec))
        assert isinstance(resource, Actor)
        on, uid = resource.status.get("worker") or "", resource.status.get("workerUID") or ""
        return Item(
            uid=meta.uid,
            kind=ACTOR,
            namespace=meta.namespace,
            name=meta.name,
            version=meta.version,
            pool=pool,
            requests=(("seats", 1),),
            labels={},
            stage=Stage.ACTIVE if on else Stage.PENDING,
            assigned_name=on,
            assigned_uid=uid,
            message=resource.status.get("why") or "",
        )

    def is_assigned(self, resource: Resource, candidate: Candidate) -> bool:
        return isinstance(resource, Actor) and resource.status.get("workerUID") == candidate.uid

    def ineligibility(self, item: Item, *, wall: int, monotonic: float) -> Settled | None:
        return self.settled(item)

    def settled(self, item: Item) -> Settled | None:
        return AlreadyAssigned(CandidateRef(item.assigned_name, item.assigned_uid)) if item.assigned else None

    def delayed(self, item: Item, *, wall: int, monotonic: float) -> None:
        """See Kind."""

    def is_queued(self, item: Item) -> bool:
        return not item.assigned

    def is_ours(self, item: Item) -> bool:
        return True

    def is_gated(self, item: Item) -> bool:
        return False

    def concerns(self, item: Item) -> object:
        """See Kind."""

    def fault(self, item: Item) -> None:
        """See Kind."""

    unevaluable = fault

    def nominated(self, item: Item) -> str:
        return ""

    def is_independent(self, item: Item) -> bool:
        return True

    def shares(self, item: Item) -> Sequence[Share]:
        return ()

    def caveats(self, item: Item, view: View) -> Sequence[str]:
        return ()

    blockers = caveats

    def uncompiled(self, item: Item) -> int:
        return 0

    def is_unclaimed(self, item: Item) -> bool:
        return False

    def assignment(self, candidate: Candidate) -> StatusPatch:
        return StatusPatch({"worker": candidate.name, "workerUID": candidate.uid})

    def waiting(self, message: str, reason: str = "", nominated: str | None = None) -> StatusPatch:
        return StatusPatch({"why": message})

    def end(self, reason: str, message: str) -> StatusPatch:
        return StatusPatch({"why": f"{reason}: {message}"})

    def unassigned(self, reason: str, message: str) -> None:
        """See Kind."""

    def invalidate(self, sent: int) -> StatusPatch:
        return StatusPatch({"why": f"unknown at {sent}"})

    def describe_member(self, pool: PoolKey) -> str:
        return "a Worker"

    def describe_pool(self, pool: PoolKey, name: str) -> str:
        return f"Worker {name}"

    def pool_metadata(self, pool: PoolKey) -> Mapping[str, str]:
        return {"namespace": pool.namespace}

    def replica(
        self, candidate: Candidate, name: str, related: Mapping[RelatedKey, Related]
    ) -> tuple[Candidate, list[Related]]:
        return replace(candidate, name=name), []

    def cordoned(self, candidate: Candidate) -> Candidate:
        return replace(candidate, capacity={})

    def units(self, resource: str, quantity: str) -> int | None:
        return whole_units(quantity)
