"""The audit log has one line for each external write, whatever its outcome, and none for reads."""

import asyncio
from typing import Any

import pytest

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import (
    BindGroupRequest,
    BindRequest,
    ExistingItem,
    FilterRequest,
    GroupRef,
    HypotheticalItem,
    PlanGroupRequest,
    PlanRequest,
    ReleaseGroupRequest,
    ReleaseRequest,
    ReserveGroupRequest,
    ReserveRequest,
    ScoreRequest,
)
from berth_server.api.results import Failure, Reserved, Unschedulable
from berth_server.auth.audit import AuditedService
from berth_server.objects.candidate import CandidateRef
from testkit.fakes.log import NullLog
from testkit.fakes.placement_service import FakeService, make_reservation

ITEM = ExistingItem("Run", "team-a", "train", "u1")
ME = "user:me/t"
NAMED = {"namespace": "team-a", "item": "Run/train", "run_uid": "u1"}
RESERVED = make_reservation()
IDS = {"reservation": RESERVED.id, "decision_id": RESERVED.decision_id}
OF_RESERVED = {"namespace": "default", "item": "Run/train", "run_uid": "run-uid", "candidate": "py-1"}
GROUP = GroupRef("PodGroup", "team-a", "g")
OF_GROUP = {"namespace": "team-a", "item": "PodGroup/g", "members": "1"}
PLAN = PlanRequest(ITEM, ME)


def audited() -> tuple[FakeService, NullLog, AuditedService]:
    """Return a fake service, the audit log, and the AuditedService that wraps the fake."""
    service, log = FakeService(reservations={RESERVED.id: RESERVED}), NullLog()
    return service, log, AuditedService(service, log)


@pytest.mark.parametrize(
    ("method", "question", "want"),
    [
        pytest.param("plan", PLAN, {"verb": "plan", "outcome": "Unschedulable", **NAMED}, id="plan"),
        pytest.param(
            "reserve_group",
            ReserveGroupRequest(GROUP, ME),
            {"verb": "reserve_group", "outcome": "Fits", **OF_GROUP},
            id="reserve-group",
        ),
        pytest.param(
            "bind_group",
            BindGroupRequest(GROUP, ME),
            {"verb": "bind_group", "outcome": "Bound", **OF_GROUP},
            id="bind-group",
        ),
        pytest.param(
            "release_group",
            ReleaseGroupRequest(GROUP, ME),
            {"verb": "release_group", "outcome": "Released", **OF_GROUP},
            id="release-group",
        ),
        pytest.param(
            "reserve",
            ReserveRequest(ITEM, CandidateRef("py-1", "p"), ME),
            {"verb": "reserve", "outcome": "Reserved", "candidate": "py-1", **IDS, **NAMED},
            id="reserve",
        ),
        pytest.param(
            "release",
            ReleaseRequest(RESERVED.id, ME),
            {"verb": "release", "outcome": "Released", **IDS, **OF_RESERVED},
            id="release",
        ),
        pytest.param(
            "bind",
            BindRequest(RESERVED.id, ME),
            {"verb": "bind", "outcome": "BOUND", **IDS, **OF_RESERVED},
            id="bind",
        ),
        pytest.param(
            "bind",
            BindRequest((ITEM, CandidateRef("py-1", "p")), ME),
            {"verb": "bind", "outcome": "BOUND", "candidate": "py-1", **NAMED},
            id="bind-by-name",
        ),
    ],
)
async def test_a_write_leaves_one_line(method: str, question: Any, want: dict[str, str]) -> None:
    """The line has the caller, the verb, the object, and the outcome or the error reason."""
    service, log, front = audited()
    service.result = Unschedulable()
    await getattr(front, method)(question)
    assert log.lines == [("call", {"caller": ME, **want})]
    log.lines.clear()
    service.failure = PlacementError(Reason.PERMISSION_DENIED, "no")
    with pytest.raises(PlacementError):
        await getattr(front, method)(question)
    [(_, line)] = log.lines
    assert (line["verb"], line["caller"], line["outcome"]) == (method, ME, "PERMISSION_DENIED")
    assert line["namespace"] == want["namespace"]


async def test_reads_leave_none() -> None:
    """A dry run is a read."""
    _, log, front = audited()
    await front.filter(FilterRequest(ITEM))
    await front.plan_group(PlanGroupRequest(ITEM))
    await front.score(ScoreRequest(HypotheticalItem("Run", b"{}")))
    await front.plan(PlanRequest(ITEM, ME, dry_run=True))
    await front.plan_batch([PlanRequest(ITEM, ME, dry_run=True)])
    assert not log.lines


async def test_each_plan_of_a_batch_has_its_line() -> None:
    """Dry runs and plans that failed to decode are not audited."""
    service, log, front = audited()
    service.result = Reserved(RESERVED)
    wrong = Failure(Reason.INVALID_FIELD, "", {})
    await front.plan_batch([PLAN, wrong, PlanRequest(ITEM, ME, dry_run=True), PLAN])
    assert [line["outcome"] for _, line in log.lines] == ["Reserved", "Reserved"]
    assert {line["candidate"] for _, line in log.lines} == {"py-1"}


async def test_a_write_that_is_cut_off_has_its_line() -> None:
    """A write whose caller cancelled is audited, because it may still have been applied."""
    service, log, front = audited()
    service.gate = asyncio.Event()
    task = asyncio.create_task(front.bind(BindRequest(RESERVED.id, ME)))
    await service.entered.wait()
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    assert [line["outcome"] for _, line in log.lines] == ["CancelledError"]


@pytest.mark.parametrize(
    ("reason", "want_lines"),
    [(Reason.NOT_LEADER, 0), (Reason.NO_LEADER, 0), (Reason.NOT_SYNCED, 0), (Reason.PERMISSION_DENIED, 1)],
    ids=str,
)
async def test_a_driver_that_waits_for_a_leader_leaves_none(reason: Reason, want_lines: int) -> None:
    """Any other refusal of a Pop has its line, as has each refused write."""
    service, log, front = audited()
    service.failure = PlacementError(reason, "no.")
    with pytest.raises(PlacementError):
        await front.pop(max_items=1, wait=0)
    assert len(log.lines) == want_lines
    with pytest.raises(PlacementError):
        await front.plan(PLAN)
    assert len(log.lines) == want_lines + 1
