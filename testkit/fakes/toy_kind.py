"""A third kind of item, for tests: Actors, each of which takes one seat of a Worker of its namespace."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, ClassVar

import msgspec

from berth_server.framework.kind import (
    DomainUsage,
    Kind,
    KindDecoding,
    KindEligibility,
    KindSimulation,
    KindWrites,
    Messages,
    Seen,
)
from berth_server.objects.candidate import Candidate, CandidateRef, PoolKey
from berth_server.objects.changes import ChangeKind
from berth_server.objects.eligibility import AlreadyAssigned, LastingIneligibility
from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.item import Item, Stage
from berth_server.objects.quantity import whole_units
from berth_server.objects.related import Related, RelatedKey
from berth_server.objects.resources import Resource
from berth_server.objects.writes import StatusPatch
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


class _Decoding(KindDecoding):
    follows = (
        Followed(Api(WORKER, "toys.dev"), Worker, Role.CANDIDATE),
        Followed(Api(ACTOR, "toys.dev"), Actor, Role.ITEM),
    )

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


class _Eligibility(KindEligibility):
    def ineligibility(self, item: Item, *, wall: int, monotonic: float) -> LastingIneligibility | None:
        return self.lasting_ineligibility(item)

    def lasting_ineligibility(self, item: Item) -> LastingIneligibility | None:
        return AlreadyAssigned(CandidateRef(item.assigned_name, item.assigned_uid)) if item.assigned else None

    def is_queued(self, item: Item) -> bool:
        return not item.assigned

    def is_independent(self, item: Item) -> bool:
        return True

    def domain_usages(self, item: Item) -> Sequence[DomainUsage]:
        return ()

    def is_unstarted(self, item: Item) -> bool:
        return False


class _Writes(KindWrites):
    def assignment(self, item: Item, candidate: Candidate) -> StatusPatch:
        return StatusPatch({"worker": candidate.name, "workerUID": candidate.uid})

    def waiting(self, item: Item, message: str, reason: str = "", nominated: str | None = None) -> StatusPatch:
        return StatusPatch({"why": message})

    def end(self, item: Item, reason: str, message: str) -> StatusPatch:
        return StatusPatch({"why": f"{reason}: {message}"})

    def invalidate(self, item: Item, sent: int, message: str = "", cause: str = "") -> StatusPatch:
        return StatusPatch({"why": f"unknown at {sent}"})


class _Simulation(KindSimulation):
    def replica(
        self, candidate: Candidate, name: str, related: Mapping[RelatedKey, Related]
    ) -> tuple[Candidate, list[Related]]:
        return replace(candidate, name=name), []

    def cordoned(self, candidate: Candidate) -> Candidate:
        return replace(candidate, capacity={})

    def units(self, resource: str, quantity: str) -> int | None:
        return whole_units(quantity)


_MESSAGES = Messages(
    items="actors",
    candidates="workers",
    member="a Worker",
    named_member="Worker {name}",
    pool_metadata=lambda pool: {"namespace": pool.namespace},
    none="NoWorkers",
    rights="actors/status",
    causes=dict.fromkeys(ChangeKind, "run_changed"),
)
TOY_KIND = Kind(ACTOR, (Seats,), _Decoding(), _Eligibility(), _Writes(), _MESSAGES, _Simulation())
