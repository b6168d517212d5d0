"""A view that is only quiet is good enough; one that lacks a change is not."""

import asyncio

import pytest

from berth_server.api.errors import Reason
from berth_server.api.requests import ReadOptions
from berth_server.placement.context import reader
from testkit.calls.errors import reason_of
from testkit.fakes.clock import rest
from testkit.groups.calls import reserve
from testkit.groups.group_objects import pod_group, stage
from testkit.groups.members import KINDS
from testkit.pods import node_json

FRESH = ReadOptions(max_view_age=10)
each_kind = pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.kind)


def make_quiet(harness):
    """Let the watches be silent for 20 s. Return the kinds that the API server is asked about from now on."""
    asked = []

    async def version_to_reach(kind, since, namespace=""):
        asked.append(kind)
        await asyncio.sleep(0)
        return max((event.version for event in harness.waiting(kind)), default=since)

    harness.store.seconds_old, harness.store.version_to_reach = 20, version_to_reach
    return asked


async def test_concurrent_reads_of_a_quiet_view_ask_once():
    harness = await stage()
    asked, service = make_quiet(harness), harness.service
    await service.reader.require_view(ReadOptions())
    assert not asked
    await asyncio.gather(*(service.reader.require_view(FRESH) for _ in range(3)))
    assert sorted(asked) == sorted(service.ingest.watch_caches)
    await harness.advance(7)
    assert service.reader.view_age() == pytest.approx(7)


async def test_a_watch_that_lags_fails_the_call(monkeypatch):
    monkeypatch.setattr(reader, "CONFIRM_SECONDS", 0.02)
    harness = await stage()
    make_quiet(harness)
    harness.put(node_json("new"))
    harness.put(pod_group())
    assert await reason_of(harness.service.reader.require_view(FRESH)) is Reason.VIEW_TOO_OLD
    assert await reason_of(reserve(harness)) is Reason.VIEW_BEHIND


@each_kind
@pytest.mark.parametrize("seen", [0, 1, 3], ids=["nothing", "the-group", "its-minimum"])
async def test_reserve_group_sees_what_was_just_created(kind, seen):
    created = [pod_group(), *map(kind.member, "abc")]
    harness = await stage(*kind.place("p", 3), *created[:seen])
    make_quiet(harness)
    for thing in created[seen:]:
        harness.put(thing)
    reserving = asyncio.create_task(reserve(harness))
    await rest()
    harness.pump()
    assert len((await reserving).reservations) == 3


@each_kind
async def test_neither_a_driver_nor_a_renewal_asks(kind):
    harness = await stage(*kind.place("p", 2), pod_group(), *map(kind.member, "ab"))
    asked = make_quiet(harness)
    (popped,) = await harness.service.pop(max_items=1, wait=0)
    await reserve(harness, attempt_id=popped.attempt_id)
    assert (await reserve(harness)).renewed
    assert not asked
