"""A leader that was frozen past its renew deadline promises nothing, even before its election has run again."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from berth_server.api.errors import Reason
from berth_server.api.paging import ListQuery
from berth_server.api.ports import ConflictError, FencedError
from berth_server.api.requests import (
    BindGroupRequest,
    Consistency,
    PlanRequest,
    ReadOptions,
    ScoreRequest,
    TransferRequest,
    WaitRequest,
)
from berth_server.app.leadership import Candidacy
from berth_server.kube.election.election import Election
from berth_server.kube.election.elector import Elector
from berth_server.objects.lease_timing import Timing
from testkit.calls.holders import ME, MINE, Gang, OnePod, error_of, hold_on, holding
from testkit.fakes.clock import FakeClock, rest
from testkit.fakes.lease import FakeLease
from testkit.fakes.log import NullLog
from testkit.pods import named, node_of, pod_json

DEADLINE = Timing().renew
OTHER = "user:other"


def next_plan():
    return PlanRequest(named("next"), OTHER)


DECISIONS = {
    "plan": (OnePod, lambda h, _: h.service.plan(next_plan())),
    "plan a batch": (OnePod, lambda h, _: h.service.plan_batch([next_plan()])),
    "reserve": (OnePod, lambda h, _: hold_on(h, "next", owner=OTHER)),
    "renew": (OnePod, lambda h, caller: caller.renew(h)),
    "renew a batch": (OnePod, lambda h, caller: caller.renew_in_batch(h)),
    "wait": (OnePod, lambda h, _: h.service.wait_for_reservation(WaitRequest(named("mine"), ME, 1))),
    "transfer": (OnePod, lambda h, caller: h.service.transfer(TransferRequest(caller.id, named("next"), ME))),
    "release": (OnePod, lambda h, caller: caller.release(h)),
    "pop": (OnePod, lambda h, _: h.service.pop(max_items=1, wait=0)),
    "reserve a group": (Gang, lambda h, caller: caller.reserve(h)),
    "renew a group": (Gang, lambda h, caller: caller.renew(h)),
    "release a group": (Gang, lambda h, caller: caller.release(h)),
}
BINDS = {
    "bind": (OnePod, lambda h, caller: caller.bind(h)),
    "bind a group": (Gang, lambda h, caller: caller.bind(h)),
}
READS = {
    "score": (OnePod, lambda h, _: h.service.score(ScoreRequest(named("next")))),
    "list reservations": (OnePod, lambda h, _: h.inspector.list_reservations(ListQuery(page_size=1))),
}
CALLS = DECISIONS | BINDS | READS


@asynccontextmanager
async def elected(caller):
    """Yield a leader with a hold. Its `freeze` lets the Lease age while none of the election's timers fires."""
    h = await holding(caller, pod_json("next", cpu="1", **MINE))
    replica, timers, since_boot = h.service.reader.replica, FakeClock(), FakeClock()
    replica.leader, replica.elects = False, True
    elector = Elector(FakeLease().way(timers.sleep), Election("me"), since_boot, NullLog(), sleep=timers.sleep)
    candidacy = Candidacy(elector, replica, None, since_boot, NullLog())
    await candidacy.read_lease_before_listing()
    election = asyncio.create_task(candidacy.run(h.service, "me:1", rest))
    await timers.run_for(0)
    await rest()
    assert replica.leader
    try:
        yield h, SimpleNamespace(freeze=since_boot.advance, election=election, candidacy=candidacy)
    finally:
        election.cancel()
        await asyncio.gather(election, return_exceptions=True)


async def under_way(h, call):
    """Start a call, and return its task once it waits. Its writes wait for `answer_writes`."""
    h.store.held = True
    task = asyncio.create_task(call)
    await h.rest()
    assert not task.done()
    return task


async def answer_writes(h):
    h.store.held = False
    for write in list(h.store.writes):
        await h.store.answer(write)


def freeze_in_the_next_call(h, process, seconds=DEADLINE):
    """The freeze begins just after the call's first check of leadership."""
    h.service.run_due_timers = lambda: process.freeze(seconds)


@pytest.mark.parametrize("name", CALLS)
async def test_no_call_is_refused_after_a_short_freeze(name):
    kind, call = CALLS[name]
    async with elected(caller := kind()) as (h, process):
        process.freeze(DEADLINE - 0.1)
        await call(h, caller)
        await rest()
        assert not process.election.done()


@pytest.mark.parametrize("name", CALLS)
async def test_a_call_after_the_freeze_is_refused_and_ends_the_election(name):
    kind, call = CALLS[name]
    async with elected(caller := kind()) as (h, process):
        before = h.reservations
        process.freeze(DEADLINE)
        assert (await error_of(call(h, caller))).reason is Reason.NO_LEADER
        await rest()
        assert (h.reservations, process.election.done()) == (before, True)


@pytest.mark.parametrize("name", DECISIONS)
async def test_a_call_that_spans_the_freeze_is_refused(name):
    kind, call = CALLS[name]
    async with elected(caller := kind()) as (h, process):
        freeze_in_the_next_call(h, process)
        assert (await error_of(call(h, caller))).reason is Reason.NO_LEADER


@pytest.mark.parametrize(("seconds", "want"), [(0, "Taken"), (DEADLINE, Reason.NO_LEADER)], ids=["leads", "deposed"])
@pytest.mark.parametrize("name", ["renew", "renew a batch", "renew a group", *BINDS])
async def test_only_the_leader_says_that_a_hold_is_lost(name, seconds, want):
    """To a deposed leader, a bind of its successor looks like that of another scheduler."""
    kind, call = CALLS[name]
    async with elected(caller := kind()) as (h, process):
        h.put(pod_json("theirs", cpu="4", on="n1"))
        h.pump()
        freeze_in_the_next_call(h, process, seconds)
        error = await error_of(call(h, caller))
        assert error.metadata.get("cause", error.reason) == want


@pytest.mark.parametrize(("seconds", "want"), [(0, "VIEW_BEHIND"), (DEADLINE, "NO_LEADER")], ids=["leads", "deposed"])
async def test_a_freeze_is_not_blamed_on_the_view(seconds, want):
    """Clients go to the successor after NO_LEADER, but not after VIEW_BEHIND."""

    async def time_out(*_):
        process.freeze(seconds)
        return False

    async with elected(caller := Gang()) as (h, process):
        await caller.release(h)
        h.service.ingest.freshness.shows_namespace = time_out
        assert (await error_of(caller.reserve(h))).reason is Reason[want]


@pytest.mark.parametrize(
    "error", [FencedError("not written"), ConflictError("changed"), None], ids=["fenced", "a conflict", "deleted"]
)
async def test_a_gang_that_is_bound_in_part_is_left_to_the_successor(error):
    async with elected(caller := Gang()) as (h, process):
        binding = await under_way(h, h.service.bind_group(BindGroupRequest(caller.group, ME)))
        process.freeze(DEADLINE)
        if error:
            h.store.admit = lambda name, _: error if name == "peer" else None
        else:
            await h.delete("Pod", "peer")
        await answer_writes(h)
        mine, peer = (member.result for member in (await binding).members)
        assert (mine.candidate.name, peer.reason, peer.metadata) == ("n1", Reason.NO_LEADER, {"kept": "true"})


@pytest.mark.parametrize("name", BINDS)
async def test_a_bind_that_wrote_nothing_promises_no_reservation(name):
    kind, call = CALLS[name]
    async with elected(caller := kind()) as (h, process):
        binding = await under_way(h, call(h, caller))
        process.freeze(DEADLINE)
        h.store.admit = lambda *_: FencedError("nothing was written")
        for write in [write for write in h.store.writes if write.target]:
            h.store.refuse(write, FencedError("nothing was written"))
        await answer_writes(h)
        error = await error_of(binding)
        assert (error.reason, error.metadata, node_of(h, "mine")) == (Reason.NO_LEADER, {}, "")


async def test_a_hold_that_ends_while_its_gang_is_stored_has_no_cause():
    async with elected(caller := Gang()) as (h, process):
        binding = await under_way(h, caller.bind(h))
        process.freeze(DEADLINE)
        h.put(pod_json("theirs", cpu="4", on="n1"))
        h.pump()
        await answer_writes(h)
        error = await error_of(binding)
        assert (error.reason, error.metadata) == (Reason.NO_LEADER, {})


async def test_a_caller_in_line_is_sent_to_the_successor():
    async with elected(OnePod()) as (h, process):
        waiting = await under_way(h, h.service.wait_for_reservation(WaitRequest(named("next"), OTHER, 1)))
        process.freeze(DEADLINE)
        await h.advance(1)
        assert (await error_of(waiting)).reason is Reason.NO_LEADER


@pytest.mark.parametrize("name", BINDS)
async def test_a_bind_that_was_written_is_still_reported(name):
    kind, call = CALLS[name]
    async with elected(caller := kind()) as (h, process):
        binding = await under_way(h, call(h, caller))
        process.freeze(DEADLINE)
        await answer_writes(h)
        await binding
        assert node_of(h, "mine") == "n1"


async def test_a_lease_that_lapses_during_the_promotion_leads_nowhere():
    h, lease, timers, since_boot = await holding(OnePod()), FakeLease(), FakeClock(), FakeClock()
    h.service.reader.replica.leader, led = False, []

    async def newest(_kind):
        since_boot.advance(DEADLINE)
        return 0

    async def lead():
        led.append(True)

    elector = Elector(lease.way(timers.sleep), Election("me"), since_boot, NullLog(), sleep=timers.sleep)
    async with asyncio.timeout(30):
        await Candidacy(elector, h.service.reader.replica, newest, since_boot, NullLog()).run(h.service, "me:1", lead)
    assert (lease.record.holder, led) == ("me", [])


async def test_a_read_from_any_replica_says_that_it_is_not_the_leaders():
    async with elected(OnePod()) as (h, process):
        process.freeze(DEADLINE)
        answer = await h.service.score(ScoreRequest(named("next"), ReadOptions(consistency=Consistency.ANY)))
        assert (answer.snapshot.leader, answer.snapshot.reservations_included) == (False, False)


@pytest.mark.parametrize(("seconds", "want"), [(0, False), (DEADLINE, True)], ids=["leads", "deposed"])
async def test_a_shutdown_knows_of_the_freeze(seconds, want):
    async with elected(OnePod()) as (_, process):
        process.freeze(seconds)
        assert process.candidacy.is_deposed is want
