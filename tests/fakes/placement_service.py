"""A placement service that answers what it was told to, and remembers what it was asked."""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

from msgspec import structs

from berth_server.objects.candidate import CandidateRef, PoolKey
from berth_server.objects.selectors import EVERYTHING, Selector
from berth_server.placement import advice, answers, group_answers, questions, simulation
from berth_server.placement.decisions import DecisionsAnswer, DecisionsQuestion
from berth_server.placement.ports import LEASE_SECONDS

EVALUATED_AT = datetime(2026, 3, 1, 12, 0, 0, 250_000, tzinfo=UTC)


def make_snapshot(**changes: Any) -> answers.SnapshotInfo:
    """Build a snapshot of generation 7."""
    snapshot = answers.SnapshotInfo(
        instance="berth-0", generation=7, pool_epoch="e1", evaluated_at=EVALUATED_AT, view_age=0.25
    )
    return structs.replace(snapshot, **changes)


def make_diagnosis(feasible: int = 1) -> answers.Diagnosis:
    """Build the verdict on three candidates."""
    reasons = [
        answers.ReasonCount("RuntimePodAvailability", "InsufficientCapacity", 3 - feasible, "gpu: 1 short", make_pod(2))
    ]
    message = "" if feasible else "0/3 runtime pods: 3 InsufficientCapacity"
    return answers.Diagnosis(considered=3, feasible=feasible, reasons=reasons, message=message)


def make_pod(number: int) -> CandidateRef:
    """Build a reference to the Runtime Pod of that number."""
    return CandidateRef(f"py-{number}", f"uid-{number}")


def make_scored(number: int, total: int = 150) -> answers.ScoredCandidate:
    """Build a candidate with the scores of two plugins."""
    scores = [
        answers.PluginScore("PreferredRunAffinity", raw=5, normalized=100, weight=1),
        answers.PluginScore("LeastLoaded", raw=333_333, normalized=total - 100, weight=1),
    ]
    return answers.ScoredCandidate(make_pod(number), total, scores)


def make_reservation(**changes: Any) -> answers.ReservationInfo:
    """Build a held reservation of the Run `train`."""
    reservation = answers.ReservationInfo(
        id="7d2a4e5e-2f5c-4a0e-9b53-1f4f5f0f8a11",
        kind="Run",
        namespace="default",
        name="train",
        uid="run-uid",
        candidate=make_pod(1),
        requests={"runs": 1, "gpu": 2},
        state=answers.ReservationState.HELD,
        held_until=EVALUATED_AT,
        owner="unix",
        created_at=EVALUATED_AT,
    )
    return structs.replace(reservation, **changes)


def make_group_plan() -> group_answers.PlanGroupAnswer:
    """Build a tree of one leaf, of which one member goes and another does not."""
    name, fits = group_answers.GroupName, group_answers.GroupOutcome.FITS
    leaf = group_answers.GroupAnswer(
        name("PodGroup", "default", "g", "uid-g"),
        fits,
        group_answers.Counts(1, 0, 2, 1),
        topology_key="rack",
        domain="r1",
        nearest_miss=group_answers.NearestMiss("g", 1, "rack r2 lacks 1 member"),
        domains=[group_answers.DomainAnswer("r1", fits, 1)],
        members=[
            group_answers.MemberAnswer("Run", "default", "a", "uid-a", make_pod(1)),
            group_answers.MemberAnswer("Run", "default", "b", "uid-b", diagnosis=make_diagnosis(0)),
        ],
    )
    root = group_answers.GroupAnswer(
        name("CompositePodGroup", "default", "c", "uid-c"), fits, group_answers.Counts(1, 0, 2, 1), children=[leaf]
    )
    return group_answers.PlanGroupAnswer(make_snapshot(), fits, root=root, pools=[POOL])


POOL = PoolKey("Run", "default", "py")


def make_pending() -> answers.PendingItem:
    """Build a Run that waits for its backoff."""
    return answers.PendingItem(
        kind="Run",
        namespace="default",
        name="train",
        uid="run-uid",
        state=answers.PendingState.BACKOFF,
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

    `asked` holds the questions in order; `failure` is raised instead of an answer; while `gate` is not set, calls wait.
    """

    asked: list[Any] = field(default_factory=list)
    independent: bool = False
    reservations: dict[str, answers.ReservationInfo] = field(default_factory=dict)
    popped: Sequence[answers.PoppedItem] = ()
    failure: Exception | None = None
    gate: asyncio.Event | None = None
    entered: asyncio.Event = field(default_factory=asyncio.Event)
    result: answers.PlanResult = field(default_factory=lambda: answers.Fits(make_pod(1)))

    async def filter(self, question: questions.FilterQuestion) -> answers.FilterAnswer:
        """Answer one feasible and one rejected candidate."""
        await self._meet(question)
        full = answers.Rejection("RuntimePodAvailability", "InsufficientCapacity", "gpu: needs 2, free 1")
        rows = [answers.FilterRow(make_pod(1)), answers.FilterRow(make_pod(2), [full])]
        return answers.FilterAnswer(make_snapshot(), POOL, make_diagnosis(), rows, "more")

    async def score(self, question: questions.ScoreQuestion) -> answers.ScoreAnswer:
        """Answer a scored candidate and a rejected one."""
        await self._meet(question)
        full = answers.Rejection("RuntimePodAvailability", "InsufficientCapacity", "gpu: needs 2, free 1")
        rows = [make_scored(1), answers.ScoredCandidate(make_pod(2), rejection=full)]
        return answers.ScoreAnswer(make_snapshot(), POOL, make_diagnosis(), make_pod(1), rows, ["nobody"])

    async def plan(self, question: questions.PlanQuestion) -> answers.PlanAnswer:
        """Answer `result`."""
        await self._meet(question)
        return answers.PlanAnswer(make_snapshot(), POOL, make_diagnosis(), self.result, [make_scored(1)])

    async def plan_batch(
        self, batch: Sequence[questions.PlanQuestion | answers.Failure], *, independent: bool = False
    ) -> Sequence[answers.PlanAnswer | answers.Failure]:
        """Answer `result` to each; a Failure stays."""
        self.independent = independent
        return [each if isinstance(each, answers.Failure) else await self.plan(each) for each in batch]

    async def plan_group(self, question: questions.PlanGroupQuestion) -> group_answers.PlanGroupAnswer:
        """Answer that it fits."""
        await self._meet(question)
        return make_group_plan()

    async def reserve_group(self, question: questions.ReserveGroupQuestion) -> group_answers.ReserveGroupAnswer:
        """Answer that it is held."""
        await self._meet(question)
        return group_answers.ReserveGroupAnswer(make_group_plan(), 1, [make_reservation()])

    async def bind_group(self, question: questions.BindGroupQuestion) -> group_answers.BindGroupAnswer:
        """Answer that its one member is bound."""
        await self._meet(question)
        bound = answers.BindAnswer(answers.BindOutcome.BOUND, make_reservation().candidate, 7)
        return group_answers.BindGroupAnswer(
            [group_answers.MemberBound(questions.ExistingItem("Run", "default", "a"), bound)]
        )

    async def release_group(self, question: questions.ReleaseGroupQuestion) -> int:
        """Answer that one was held."""
        await self._meet(question)
        return 1

    async def reserve(self, question: questions.ReserveQuestion) -> answers.ReserveAnswer:
        """Answer a held reservation."""
        await self._meet(question)
        return answers.ReserveAnswer(make_snapshot(), make_reservation())

    async def release(self, question: questions.ReleaseQuestion) -> bool:
        """Answer that there was something to release."""
        await self._meet(question)
        return True

    async def bind(self, question: questions.BindQuestion) -> answers.BindAnswer:
        """Answer bound."""
        await self._meet(question)
        return answers.BindAnswer(answers.BindOutcome.BOUND, make_pod(1), 43)

    def reservation(self, reservation_id: str) -> answers.ReservationInfo | None:
        """Return what is under `reservations`."""
        return self.reservations.get(reservation_id)

    async def pop(self, *, max_items: int, wait: float, lease: float = LEASE_SECONDS) -> Sequence[answers.PoppedItem]:
        """Hand out what there is."""
        await self._meet((max_items, wait, lease))
        return self.popped

    async def queue_stats(self) -> answers.QueueStats:
        """Tell of one active key, and how often it was asked."""
        await self._meet("stats")
        return answers.QueueStats({"active": 1}, popped=self.asked.count("stats"), done=0)

    async def done(self, attempt_id: str) -> None:
        """Take the end of an attempt."""
        await self._meet(attempt_id)

    def abandon(self, attempt_ids: Sequence[str]) -> None:
        """Take the end of leases."""
        self.asked.append(("abandoned", *attempt_ids))

    async def explain(self, question: advice.ExplainQuestion) -> advice.ExplainAnswer:
        """Answer a Run that no candidate takes, with one rejected candidate and one that would do."""
        await self._meet(question)
        full = answers.Rejection("RuntimePodAvailability", "InsufficientCapacity", "gpu: needs 2, free 1")
        rows = [advice.MatrixRow(make_scored(1)), advice.MatrixRow(answers.ScoredCandidate(make_pod(2)), [full])]
        return advice.ExplainAnswer(
            reason="InsufficientCapacity",
            message="None of 3 runtime pods takes Run default/train: 2 InsufficientCapacity.",
            plan=answers.PlanAnswer(make_snapshot(), POOL, make_diagnosis(), self.result, [make_scored(1)]),
            now=EVALUATED_AT,
            phase="Pending",
            created_at=EVALUATED_AT,
            queue=advice.QueuePlace(make_pending(), 41, 7),
            would_fit_if=["one Run with gpu>=1 on py-2 ends"],
            matrix=advice.Matrix(["RuntimePodAvailability"], ["LeastLoaded"], rows, 1),
        )

    async def simulate(self, question: simulation.SimulateQuestion) -> simulation.SimulateAnswer:
        """Answer that two copies of the first step fit."""
        await self._meet(question)
        result = simulation.StepResult(
            question.steps[0],
            "Run a/train",
            [POOL],
            2,
            {"py-1": 2},
            diagnosis=make_diagnosis(),
            group=make_group_plan(),
        )
        return simulation.SimulateAnswer(make_snapshot(), [result])

    async def list_items(
        self,
        *,
        kind: str,
        namespace: str,
        phases: Sequence[str],
        names: Sequence[str] = (),
        selector: Selector = EVERYTHING,
        page_size: int,
        page_token: str,
    ) -> answers.Page[answers.ItemSummary]:
        """Answer one assigned Run."""
        await self._meet((kind, namespace, tuple(phases), tuple(names), page_size, page_token))
        run = answers.ItemSummary(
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
        return answers.Page([run], "more")

    async def list_groups(
        self,
        *,
        namespace: str,
        names: Sequence[str] = (),
        selector: Selector = EVERYTHING,
        page_size: int,
        page_token: str,
    ) -> answers.Page[group_answers.GroupSummary]:
        """Answer that there is none."""
        await self._meet((namespace, tuple(names), page_size, page_token))
        return answers.Page([])

    async def list_candidates(
        self,
        *,
        kind: str,
        namespace: str,
        pool: str,
        names: Sequence[str] = (),
        selector: Selector = EVERYTHING,
        page_size: int,
        page_token: str,
    ) -> answers.Page[answers.CandidateSummary]:
        """Answer one available and one stale Runtime Pod."""
        await self._meet((kind, namespace, pool, tuple(names), page_size, page_token))
        amounts = {"runs": (2, 1), "gpu": (2**63, 2**63)}
        ready = answers.CandidateSummary(make_pod(1), POOL, "", amounts, "node-1", overcommitted=False)
        stale = replace(ready, candidate=make_pod(2), reason="StaleHeartbeat", overcommitted=True)
        return answers.Page([ready, stale])

    async def list_reservations(
        self, *, namespace: str, selector: Selector = EVERYTHING, page_size: int, page_token: str
    ) -> answers.Page[answers.ReservationInfo]:
        """Answer one held reservation."""
        await self._meet((namespace, page_size, page_token))
        return answers.Page([make_reservation()], "more")

    async def list_pending(
        self, *, namespace: str, selector: Selector = EVERYTHING, page_size: int, page_token: str
    ) -> answers.Page[answers.PendingItem]:
        """Answer one Run that waits for its backoff."""
        await self._meet((namespace, page_size, page_token))
        return answers.Page([make_pending()], "more")

    async def server_info(self) -> answers.ServerInfo:
        """Answer a synced leader."""
        await self._meet(None)
        plugin = answers.PluginInfo("LeastLoaded", 1, {"unbound": "ignore"})
        return answers.ServerInfo(
            version="0.1.0",
            instance="berth-0",
            leader=True,
            synced=True,
            generation=7,
            views=[answers.ViewInfo("Run", 3, 42, 0.5, 1)],
            profiles=[answers.ProfileInfo("default", [plugin])],
            counts={"runs": 3},
            as_of=EVALUATED_AT,
        )

    async def decisions(self, question: DecisionsQuestion) -> DecisionsAnswer:
        """Answer that there are none."""
        await self._meet(question)
        return DecisionsAnswer((), "berth-0-0")

    async def dump(self, *, redact: bool) -> AsyncGenerator[str, None]:
        """Answer an empty document."""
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
