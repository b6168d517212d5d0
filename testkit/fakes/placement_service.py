"""A fake placement service that returns canned results and records its requests."""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

from msgspec import structs

from berth_server.api import explanation, group_results, preemption, requests, results, simulation
from berth_server.api.decisions import DecisionsRequest, DecisionsResult
from berth_server.api.paging import ListQuery
from berth_server.api.ports import LEASE_SECONDS
from berth_server.api.runtimes import RuntimeSummary
from berth_server.api.server_info import PluginInfo, ProfileInfo, ServerInfo, ViewInfo
from berth_server.objects.candidate import CandidateRef, PoolKey

EVALUATED_AT = datetime(2026, 3, 1, 12, 0, 0, 250_000, tzinfo=UTC)


def make_snapshot(**changes: Any) -> results.SnapshotInfo:
    """Build a snapshot of generation 7."""
    snapshot = results.SnapshotInfo(
        instance="berth-0", generation=7, pool_epoch="e1", evaluated_at=EVALUATED_AT, view_age=0.25
    )
    return structs.replace(snapshot, **changes)


def make_diagnosis(feasible: int = 1) -> results.Diagnosis:
    """Build the diagnosis of three candidates."""
    reasons = [
        results.ReasonCount("RuntimePodAvailability", "InsufficientCapacity", 3 - feasible, "gpu: 1 short", make_pod(2))
    ]
    message = "" if feasible else "0/3 runtime pods: 3 InsufficientCapacity"
    return results.Diagnosis(considered=3, feasible=feasible, reasons=reasons, message=message)


def make_pod(number: int) -> CandidateRef:
    """Build a reference to the Runtime Pod of that number."""
    return CandidateRef(f"py-{number}", f"uid-{number}")


def make_scored(number: int, total: int = 150) -> results.ScoredCandidate:
    """Build a candidate with the scores of two plugins."""
    scores = [
        results.PluginScore("PreferredRunAffinity", raw=5, normalized=100, weight=1),
        results.PluginScore("LeastLoaded", raw=333_333, normalized=total - 100, weight=1),
    ]
    return results.ScoredCandidate(make_pod(number), total, scores)


def make_reservation(**changes: Any) -> results.ReservationInfo:
    """Build a held reservation of the Run `train`."""
    reservation = results.ReservationInfo(
        id="7d2a4e5e-2f5c-4a0e-9b53-1f4f5f0f8a11",
        kind="Run",
        namespace="default",
        name="train",
        uid="run-uid",
        candidate=make_pod(1),
        requests={"runs": 1, "gpu": 2},
        state=results.ReservationState.HELD,
        held_until=EVALUATED_AT,
        owner="unix",
        created_at=EVALUATED_AT,
    )
    return structs.replace(reservation, **changes)


def make_group_plan() -> group_results.PlanGroupResult:
    """Build the plan of a tree with one leaf, in which one member fits and the other does not."""
    name, fits = group_results.GroupName, group_results.GroupOutcome.FITS
    leaf = group_results.GroupResult(
        name("PodGroup", "default", "g", "uid-g"),
        fits,
        group_results.Counts(1, 0, 2, 1),
        topology_key="rack",
        domain="r1",
        nearest_miss=group_results.NearestMiss("g", 1, "rack r2 lacks 1 member"),
        domains=[group_results.DomainResult("r1", fits, 1)],
        members=[
            group_results.MemberResult("Run", "default", "a", "uid-a", make_pod(1)),
            group_results.MemberResult("Run", "default", "b", "uid-b", diagnosis=make_diagnosis(0)),
        ],
    )
    root = group_results.GroupResult(
        name("CompositePodGroup", "default", "c", "uid-c"), fits, group_results.Counts(1, 0, 2, 1), children=[leaf]
    )
    return group_results.PlanGroupResult(make_snapshot(), fits, root=root, pools=[POOL])


POOL = PoolKey("Run", "default", "py")


def make_pending() -> results.PendingItem:
    """Build a Run that waits for its backoff."""
    return results.PendingItem(
        kind="Run",
        namespace="default",
        name="train",
        uid="run-uid",
        state=results.PendingState.BACKOFF,
        position=1,
        attempts=2,
        reasons=["InsufficientCapacity"],
        message="0/3 runtime pods: 3 InsufficientCapacity",
        not_before=EVALUATED_AT,
        pool_position=1,
        backoff_left=0.5,
        errors=3,
    )


@dataclass
class FakeService:
    """Implements ports.Service and ports.Inspection.

    `asked` records the requests in order. Calls raise `failure` if it is set, and block until `gate` is set, if any.
    """

    asked: list[Any] = field(default_factory=list)
    independent: bool = False
    reservations: dict[str, results.ReservationInfo] = field(default_factory=dict)
    popped: Sequence[results.PoppedItem] = ()
    failure: Exception | None = None
    gate: asyncio.Event | None = None
    entered: asyncio.Event = field(default_factory=asyncio.Event)
    result: results.PlanOutcome = field(default_factory=lambda: results.Fits(make_pod(1)))

    async def filter(self, question: requests.FilterRequest) -> results.FilterResult:
        """Return one feasible and one rejected candidate."""
        await self._meet(question)
        full = results.Rejection("RuntimePodAvailability", "InsufficientCapacity", "gpu: needs 2, 1 free")
        rows = [results.FilterRow(make_pod(1)), results.FilterRow(make_pod(2), [full])]
        return results.FilterResult(make_snapshot(), POOL, make_diagnosis(), rows, "more")

    async def score(self, question: requests.ScoreRequest) -> results.ScoreResult:
        """Return one scored and one rejected candidate."""
        await self._meet(question)
        full = results.Rejection("RuntimePodAvailability", "InsufficientCapacity", "gpu: needs 2, 1 free")
        rows = [make_scored(1), results.ScoredCandidate(make_pod(2), rejection=full)]
        return results.ScoreResult(make_snapshot(), POOL, make_diagnosis(), make_pod(1), rows, ["nobody"])

    async def plan(self, question: requests.PlanRequest) -> results.PlanResult:
        """Return a plan with the outcome `result`."""
        await self._meet(question)
        return results.PlanResult(make_snapshot(), POOL, make_diagnosis(), self.result, [make_scored(1)])

    async def plan_batch(
        self, batch: Sequence[requests.PlanRequest | results.Failure], *, independent: bool = False
    ) -> Sequence[results.PlanResult | results.Failure]:
        """Plan each request, and pass each Failure through."""
        self.independent = independent
        return [each if isinstance(each, results.Failure) else await self.plan(each) for each in batch]

    async def plan_group(self, question: requests.PlanGroupRequest) -> group_results.PlanGroupResult:
        await self._meet(question)
        return make_group_plan()

    async def reserve_group(self, question: requests.ReserveGroupRequest) -> group_results.ReserveGroupResult:
        await self._meet(question)
        return group_results.ReserveGroupResult(make_group_plan(), 1, [make_reservation()])

    async def bind_group(self, question: requests.BindGroupRequest) -> group_results.BindGroupResult:
        """Report that the group's one member is bound."""
        await self._meet(question)
        bound = results.BindResult(results.BindOutcome.BOUND, make_reservation().candidate, 7)
        return group_results.BindGroupResult(
            [group_results.MemberBound(requests.ExistingItem("Run", "default", "a"), bound)]
        )

    async def release_group(self, question: requests.ReleaseGroupRequest) -> int:
        """Report that one reservation was released."""
        await self._meet(question)
        return 1

    async def reserve(self, question: requests.ReserveRequest) -> results.ReserveResult:
        """Return a held reservation."""
        await self._meet(question)
        return results.ReserveResult(make_snapshot(), make_reservation())

    async def renew(self, question: requests.RenewRequest) -> results.ReservationInfo:
        await self._authorize(question, [question.reservation_id])
        await self._meet(question)
        return make_reservation()

    async def renew_batch(self, question: requests.RenewBatchRequest) -> dict[str, results.Failure]:
        await self._authorize(question, [each for renewal in question.renewals for each in renewal.reservation_ids])
        await self._meet(question)
        return {}

    async def _authorize(self, question, reservation_ids) -> None:
        for held in filter(None, map(self.reservation, reservation_ids)):
            if question.authorize:
                await question.authorize(held.namespace)

    async def wait_for_reservation(self, question: requests.WaitRequest) -> results.WaitResult:
        await self._meet(question)
        return results.WaitResult([make_reservation()])

    async def transfer(self, question: requests.TransferRequest) -> results.ReservationInfo:
        await self._meet(question)
        return make_reservation()

    async def release(self, question: requests.ReleaseRequest) -> bool:
        """Report that the reservation was released."""
        await self._meet(question)
        return True

    async def bind(self, question: requests.BindRequest) -> results.BindResult:
        await self._meet(question)
        return results.BindResult(results.BindOutcome.BOUND, make_pod(1), 43)

    def reservation(self, reservation_id: str) -> results.ReservationInfo | None:
        return self.reservations.get(reservation_id)

    async def pop(
        self, *, max_items: int, wait: float, lease: float = LEASE_SECONDS, driver: str = ""
    ) -> Sequence[results.PoppedItem]:
        await self._meet((max_items, wait, lease))
        return self.popped

    async def queue_stats(self) -> results.QueueStats:
        """Report one active key, with the number of calls to this method as `popped`."""
        await self._meet("stats")
        return results.QueueStats({"active": 1}, popped=self.asked.count("stats"), done=0)

    async def done(self, attempt_id: str) -> None:
        await self._meet(attempt_id)

    def abandon(self, attempt_ids: Sequence[str]) -> None:
        """Record the abandoned attempts."""
        self.asked.append(("abandoned", *attempt_ids))

    async def explain_pending(self, question: explanation.ExplainPendingRequest) -> explanation.ExplainPendingResult:
        """Return one cause, with the answer of `explain` as its example."""
        item = requests.ExistingItem("Run", "default", "train")
        example = await self.explain(explanation.ExplainRequest(item, question.read))
        cause = explanation.PendingCause(
            "Run", [example.reason], "insufficient gpu", 1, [item], (), example, unschedulable=True
        )
        return explanation.ExplainPendingResult([cause], 1, 1)

    async def explain(self, question: explanation.ExplainRequest) -> explanation.ExplainResult:
        """Explain a pending Run, with one rejected and one scored candidate."""
        await self._meet(question)
        full = results.Rejection("RuntimePodAvailability", "InsufficientCapacity", "gpu: needs 2, 1 free")
        rows = [
            explanation.MatrixRow(make_scored(1)),
            explanation.MatrixRow(results.ScoredCandidate(make_pod(2)), [full]),
        ]
        return explanation.ExplainResult(
            reason="InsufficientCapacity",
            message="Run default/train fits on 0 of 3 runtime pods: 2 InsufficientCapacity.",
            plan=results.PlanResult(make_snapshot(), POOL, make_diagnosis(), self.result, [make_scored(1)]),
            now=EVALUATED_AT,
            phase="Pending",
            created_at=EVALUATED_AT,
            nearest=explanation.NearestCandidate(make_pod(2), make_diagnosis().reasons),
            queue=explanation.QueuePlace(make_pending(), 41, 7),
            would_fit_if=["one Run with gpu>=1 on py-2 ends"],
            matrix=explanation.Matrix(["RuntimePodAvailability"], ["LeastLoaded"], rows, 1),
        )

    async def preview_preemption(self, question: preemption.PreviewRequest) -> preemption.PreviewResult:
        """Report that the preemptor fits."""
        await self._meet(question)
        return preemption.PreviewResult(make_snapshot(), "Run a/train", preemption.PreviewOutcome.FITS)

    async def simulate(self, question: simulation.SimulateRequest) -> simulation.SimulateResult:
        """Report that two copies of the first step fit."""
        await self._meet(question)
        result = simulation.StepResult(
            question.steps[0],
            simulation.StepName("Run", "a", "train"),
            [POOL],
            2,
            {"py-1": 2},
            diagnosis=make_diagnosis(),
            group=make_group_plan(),
        )
        return simulation.SimulateResult(make_snapshot(), [result])

    async def list_items(self, query: ListQuery) -> results.Page[results.ItemSummary]:
        """Return one assigned Run."""
        await self._meet(query)
        run = results.ItemSummary(
            kind="Run",
            namespace="default",
            name="train",
            uid="run-uid",
            version=42,
            pool=POOL,
            phase="Running",
            assigned=make_pod(1),
            requests={"runs": 1},
            attempt=1,
            created_at=EVALUATED_AT,
            message="",
            fault="",
        )
        return results.Page([run], "more")

    async def list_groups(self, query: ListQuery) -> results.Page[group_results.GroupSummary]:
        await self._meet(query)
        return results.Page([])

    async def list_runtimes(self, query: ListQuery) -> results.Page[RuntimeSummary]:
        await self._meet(query)
        return results.Page([])

    async def list_candidates(self, query: ListQuery) -> results.Page[results.CandidateSummary]:
        """Return one available and one stale Runtime Pod."""
        await self._meet(query)
        amounts = {"runs": (2, 1), "gpu": (2**63, 2**63)}
        ready = results.CandidateSummary(make_pod(1), POOL, "", amounts, "node-1", overcommitted=False)
        stale = replace(ready, candidate=make_pod(2), reason="StaleHeartbeat", overcommitted=True)
        return results.Page([ready, stale])

    async def list_reservations(self, query: ListQuery) -> results.Page[results.ReservationInfo]:
        """Return one held reservation."""
        await self._meet(query)
        return results.Page([make_reservation()], "more")

    async def list_pending(self, query: ListQuery) -> results.Page[results.PendingItem]:
        """Return one Run in backoff."""
        await self._meet(query)
        return results.Page([make_pending()], "more")

    async def server_info(self) -> ServerInfo:
        """Report a synced leader."""
        await self._meet(None)
        plugin = PluginInfo("LeastLoaded", 1, {"unbound": "ignore"})
        return ServerInfo(
            version="0.1.0",
            instance="berth-0",
            leader=True,
            synced=True,
            generation=7,
            views=[ViewInfo("Run", 3, 42, 0.5, 1)],
            profiles=[ProfileInfo("default", [plugin])],
            counts={"runs": 3},
            as_of=EVALUATED_AT,
        )

    async def decisions(self, question: DecisionsRequest) -> DecisionsResult:
        await self._meet(question)
        return DecisionsResult((), "berth-0-0")

    async def dump(self, *, redact: bool) -> AsyncGenerator[str, None]:
        await self._meet(("dump", redact))

        async def chunks() -> AsyncGenerator[str, None]:
            yield "{}"

        return chunks()

    async def _meet(self, question: Any) -> None:
        self.asked.append(question)
        self.entered.set()
        if self.gate is not None:
            await self.gate.wait()
        if self.failure is not None:
            raise self.failure
