"""Lets time pass on a harness, and reads how far a group has come: its state in the queue, and its conditions."""

from berth_server.api.paging import ListQuery
from berth_server.queue.entry import EntryState
from testkit.harness import Harness

GROUP_KEY = "PodGroup/ns/g"
LEAF = "PodGroupInitiallyScheduled"


def queue_state(harness: Harness, uid: str = GROUP_KEY) -> EntryState | None:
    """Run the due timers, and return the queue state of a key."""
    harness.service.run_due_timers()
    return harness.service.queue.state_of(uid)


async def reasons(harness: Harness, uid: str = GROUP_KEY) -> list[str]:
    """Return the reasons that ListPending gives for a key."""
    page = await harness.inspector.list_pending(ListQuery(page_size=100))
    return [word for row in page.rows if row.uid == uid for word in row.reasons]


async def after(harness: Harness, seconds: float) -> int:
    """Deliver watch events, advance the clock and run the driver. Return the number of attempts."""
    harness.pump()
    await harness.advance(seconds)
    return await harness.drive()


async def after_binds(harness: Harness, seconds: float = 0) -> int:
    """Like `after`, and also finish the binds that wait for the writes to their claims."""
    attempts = await after(harness, seconds)
    for _ in range(100):
        await harness.rest()
        attempts += await harness.drive()
        if not harness.reservations:
            return attempts
    raise AssertionError(f"not bound: {harness.reservations}")


async def quiet(harness: Harness, seconds: float = 1.0) -> None:
    """Advance the clock, finish the pending writes, and deliver their watch events."""
    await harness.advance(seconds)
    await harness.service.drain()
    harness.pump()


def conditions(harness: Harness, name: str = "g", kind: str = "PodGroup") -> dict[str, tuple[str, str, str]]:
    """Return the status, reason and message of each condition in the API, by type."""
    status = harness.api.get(harness.ref(kind, name)).get("status") or {}
    return {each["type"]: (each["status"], each["reason"], each["message"]) for each in status.get("conditions") or []}
