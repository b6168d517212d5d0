"""StatusWriter serializes the writes of an item, bases each on the previous one, and then drops its state."""

import asyncio
import json
from datetime import UTC, datetime
from typing import Any

import pytest

from berth_server.api.ports import ConflictError, NotFoundError, ObjectRef, OutcomeUnknownError, Outgoing
from berth_server.kinds.run.writes import RunWrites
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.writer import StatusWriter
from berth_server.objects.writes import StatusPatch
from testkit.builders import SCHEME, candidate, item, run
from testkit.fakes.gated_store import GatedStore

NOW = datetime(2026, 1, 1, tzinfo=UTC)
STAMP = "2026-01-01T00:00:00Z"
FOREIGN = {"type": "Foreign", "status": "True", "theirs": [1, {"deep": None}]}
REF = ObjectRef("Run", "ns", "a", "ns/a")
FOREVER = 2**63
MAX_MESSAGE_BYTES = 1024
RUN = item()
ASSIGNMENT = RunWrites().assignment(RUN, candidate("p1", uid="uid-p1"))


class Desk:
    """A writer, its store, and the Run that it writes."""

    def __init__(self, *, held: bool = False, conditions: list[dict[str, Any]] | None = None) -> None:
        self.api = EmbeddedStore(SCHEME, now=lambda: NOW)
        self.api.load([run("a", status={"conditions": conditions or [FOREIGN]})])
        self.store = GatedStore(self.api, held=held)
        self.writer = StatusWriter(self.store, lambda: NOW)
        self.item = Outgoing(REF, 1, json.dumps(conditions or [FOREIGN]).encode())

    @property
    def status(self) -> dict[str, Any]:
        """The status as the API has it."""
        status: dict[str, Any] = self.api.get(REF)["status"]
        return status

    async def begin(self, call: Any) -> Any:
        """Start a write and run it until it blocks."""
        task = asyncio.create_task(call)
        for _ in range(5):
            await asyncio.sleep(0)
        return task

    async def answer(self) -> None:
        """Complete the one write that is in flight."""
        (write,) = self.store.writes
        await self.store.answer(write)
        for _ in range(5):
            await asyncio.sleep(0)


async def test_assign() -> None:
    """Sets the phase, the candidate and the Scheduled condition, clears the message, and keeps other conditions."""
    desk = Desk()
    assert await desk.writer.write(desk.item, ASSIGNMENT) == 2
    scheduled = {"type": "Scheduled", "status": "True", "reason": "Assigned", "message": "assigned to p1"}
    assert desk.status == {
        "phase": "Scheduled",
        "assignedPod": "p1",
        "assignedPodUID": "uid-p1",
        "message": "",
        "conditions": [FOREIGN, {**scheduled, "lastTransitionTime": STAMP}],
    }


@pytest.mark.parametrize("is_answered", [pytest.param(False, id="in flight"), pytest.param(True, id="answered")])
@pytest.mark.parametrize(
    "decision",
    [ASSIGNMENT, RunWrites().end(RUN, "Cancelled", ""), RunWrites().end(RUN, "InvalidResources", "")],
    ids=lambda write: write.status["phase"],
)
async def test_a_message_never_undoes_a_decision(decision: StatusPatch, *, is_answered: bool) -> None:
    """A message sets the phase Pending, so it is dropped if its sender has not seen the last assignment or end."""
    desk = Desk(held=not is_answered)
    await desk.begin(desk.writer.write(desk.item, decision))
    desk.store.held = False
    message = await desk.begin(desk.writer.write_status_message(desk.item, RunWrites().waiting(RUN, "no room")))
    if not is_answered:
        await desk.answer()
    assert await message is None
    assert desk.status["phase"] == decision.status["phase"]


async def test_finish() -> None:
    """Sets the phase, the message and completionTime, and Running=False and Completed=False with the reason."""
    desk = Desk()
    await desk.writer.write(desk.item, RunWrites().end(RUN, "InvalidResources", "gpu: -1 is negative"))
    status = desk.status
    assert (status["phase"], status["message"], status["completionTime"]) == ("Failed", "gpu: -1 is negative", STAMP)
    ours = {each["type"]: (each["status"], each["reason"]) for each in status["conditions"][1:]}
    assert status["conditions"][0] == FOREIGN
    assert ours == {"Running": ("False", "InvalidResources"), "Completed": ("False", "InvalidResources")}


async def test_note() -> None:
    """The message is truncated at a character boundary, and the conditions are unchanged."""
    desk = Desk()
    await desk.writer.write_status_message(desk.item, RunWrites().waiting(RUN, "é" * MAX_MESSAGE_BYTES))
    assert desk.status["message"] == "é" * (MAX_MESSAGE_BYTES // 2)
    assert desk.status["conditions"] == [FOREIGN]


async def test_next_write_stands_on_the_last() -> None:
    """While the view lags, a write uses the resource version and conditions that the previous write returned."""
    desk = Desk()
    await desk.writer.write_status_message(desk.item, RunWrites().waiting(RUN, "waits"))
    await desk.writer.write(desk.item, ASSIGNMENT)
    assert await desk.writer.write(desk.item, RunWrites().end(RUN, "Lost", "")) == 4
    assert [each["type"] for each in desk.status["conditions"]] == ["Foreign", "Scheduled", "Running", "Completed"]


async def test_view_ahead_of_the_last_write() -> None:
    """If the view is newer than the result of the last write, the next write is based on the view."""
    desk = Desk()
    await desk.writer.write_status_message(desk.item, RunWrites().waiting(RUN, "waits"))
    await desk.api.patch_status(REF, {"conditions": []}, version=2)
    desk.writer.record_watched_version("ns/a", 3)
    assert await desk.writer.write(Outgoing(REF, 3, b"[]"), ASSIGNMENT) == 4
    assert [each["type"] for each in desk.status["conditions"]] == ["Scheduled"]


async def test_a_store_that_was_restored() -> None:
    """After a restore the last write's version no longer exists, so the next write is based on the view."""
    desk = Desk(held=True)
    writing = await desk.begin(desk.writer.write_status_message(desk.item, RunWrites().waiting(RUN, "waits")))
    await desk.answer()
    assert await writing == 2
    desk.writer.forget_versions()
    writing = await desk.begin(desk.writer.write(desk.item, ASSIGNMENT))
    assert [write.version for write in desk.store.writes] == [1]
    writing.cancel()


async def test_somebody_else_wrote() -> None:
    """A write with a stale resource version fails with ConflictError and changes nothing."""
    desk = Desk()
    await desk.api.patch_status(REF, {"conditions": []}, version=1)
    with pytest.raises(ConflictError):
        await desk.writer.write(desk.item, ASSIGNMENT)
    assert desk.status["phase"] == "Pending"


async def test_recreated() -> None:
    """A Run of the same name with another UID is not written."""
    desk = Desk()
    with pytest.raises(NotFoundError):
        await desk.writer.write(Outgoing(ObjectRef("Run", "ns", "a", "before"), 1, b""), ASSIGNMENT)


async def test_one_at_a_time() -> None:
    """Writes of one Run are serialized. A later write supersedes a queued message, but not one in flight."""
    desk = Desk(held=True)
    first = await desk.begin(desk.writer.write_status_message(desk.item, RunWrites().waiting(RUN, "first")))
    waiting = await desk.begin(desk.writer.write_status_message(desk.item, RunWrites().waiting(RUN, "second")))
    bind = await desk.begin(desk.writer.write(desk.item, ASSIGNMENT))
    await desk.answer()
    await desk.answer()
    assert (await first, await waiting, await bind) == (2, None, 3)
    assert not desk.store.writes


async def test_items_do_not_wait_for_each_other() -> None:
    """Only writes of the same item queue."""
    desk = Desk(held=True)
    desk.api.load([run("b")])
    other = Outgoing(ObjectRef("Run", "ns", "b", "ns/b"), 2, b"")
    tasks = [
        await desk.begin(desk.writer.write_status_message(item, RunWrites().waiting(RUN, "waits")))
        for item in (desk.item, other)
    ]
    assert len(desk.store.writes) == 2
    for write in list(desk.store.writes):
        await desk.store.answer(write)
    assert await asyncio.gather(*tasks) == [3, 4]


@pytest.mark.parametrize("failure", [OutcomeUnknownError("timed out"), TypeError("bug")])
async def test_unknown_says_what_it_carried(failure: Exception) -> None:
    """A timeout or bug after sending raises OutcomeUnknownError with the resource version that the write used."""
    desk = Desk()
    await desk.writer.write_status_message(desk.item, RunWrites().waiting(RUN, "waits"))
    desk.store.failures = [failure]
    with pytest.raises(OutcomeUnknownError) as caught:
        await desk.writer.write(desk.item, ASSIGNMENT)
    assert caught.value.version == 2


async def test_bug_before_anything_was_sent() -> None:
    """Malformed conditions raise the original exception, not OutcomeUnknownError, and nothing is written."""
    desk = Desk()
    with pytest.raises(AttributeError):
        await desk.writer.write(Outgoing(REF, 1, b"[1]"), ASSIGNMENT)
    assert desk.store.written == 0
    assert not desk.writer._writes_by_uid


class TestNothingIsKept:
    """The writer drops an item's state once the view has caught up, in any order of events."""

    @pytest.mark.parametrize("seen", [2, FOREVER])
    @pytest.mark.parametrize("early", [True, False])
    async def test_after_a_write(self, seen: int, early: bool) -> None:  # noqa: FBT001
        """The watch event for the write, or for a deletion, may arrive before or after the response."""
        desk = Desk(held=True)
        task = await desk.begin(desk.writer.write(desk.item, ASSIGNMENT))
        if early:
            desk.writer.record_watched_version("ns/a", seen)
        await desk.answer()
        await task
        if not early:
            assert desk.writer._writes_by_uid
            desk.writer.record_watched_version("ns/a", seen)
        assert not desk.writer._writes_by_uid

    async def test_after_a_refusal(self) -> None:
        """Nothing was written, so nothing is kept."""
        desk = Desk()
        desk.store.failures = [ConflictError("changed")]
        with pytest.raises(ConflictError):
            await desk.writer.write(desk.item, ASSIGNMENT)
        assert not desk.writer._writes_by_uid

    async def test_between_writes(self) -> None:
        """The view catches up with the first write while the second is queued. A third still queues behind both."""
        desk = Desk(held=True)
        first = await desk.begin(desk.writer.write_status_message(desk.item, RunWrites().waiting(RUN, "waits")))
        second = await desk.begin(desk.writer.write(desk.item, ASSIGNMENT))
        (write,) = desk.store.writes
        await desk.store.land(write)
        desk.writer.record_watched_version("ns/a", 2)
        third = await desk.begin(desk.writer.write(desk.item, RunWrites().end(RUN, "Lost", "")))
        for want_version in (1, 2, 3):
            (write,) = desk.store.writes
            assert write.version == want_version
            await desk.answer()
        assert (await first, await second, await third) == (2, 3, 4)
