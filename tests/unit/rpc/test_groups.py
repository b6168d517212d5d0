"""Group calls to the real service over gRPC: the SDK's methods and the external driver."""

import asyncio

import grpc
import pytest

import berth
from berth import listing
from berth.v1.inspection_service_pb2 import GROUP_STATE_PARTIALLY_BOUND
from berth_server.api.ports import RefusedError
from berth_server.placement.binding.group_binder import AT_ONCE
from testkit.groups.group_objects import RACK, composite, gang, pod_group, room, stage
from testkit.groups.members import KINDS, Members
from testkit.rpc.remote_driver import CHANNELS, drive, driver_on
from testkit.rpc.served_harness import connected

CALLER = "controller-1"


@pytest.mark.one_in(3)
@CHANNELS
@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.kind)
async def test_a_driver_outside_places_what_the_one_inside_does(kind: Members, channel: type[berth.Client]) -> None:
    """A composite is placed at once. A gang waits without reservations, and is placed whole when capacity is added."""
    groups = [composite("c", 1, age=90), pod_group("g", 2, parent="c", key=RACK), pod_group("h", 3)]
    members = [*(kind.member(f"g{n}") for n in range(2)), *(kind.member(f"h{n}", "h") for n in range(3))]
    things = [*groups, *members, *kind.place("p", 1, rack="a"), *kind.place("q", 3, rack="b")]
    inside, outside = await stage(*things), await stage(*things)
    async with connected(outside, channel) as client:
        for more, want in (([], 2), (kind.place("r", 1), 5)):
            for harness in (inside, outside):
                harness.api.load(more)
                harness.pump()
                await harness.advance(20)
            await inside.drive()
            await drive(outside, driver_on(outside, client))
            assert kind.placed(outside) == kind.placed(inside)
            assert (len(kind.placed(outside)), outside.reservations) == (want, [])


async def test_a_driver_outside_waits_for_slow_binds(monkeypatch: pytest.MonkeyPatch) -> None:
    """The driver retries BindGroup after a deadline error, because Done would release the members not yet written."""
    size = AT_ONCE + 1
    harness = await stage(pod_group(minimum=size), *gang(size), room(size), held=True)
    async with connected(harness) as client:
        bind_group = client.bind_group

        async def slow(group: str, *, attempt_id: str, owner_token: str) -> object:
            call = asyncio.create_task(bind_group(group, attempt_id=attempt_id, owner_token=owner_token))
            if not harness.store.writes:
                while not harness.store.writes:
                    await harness.rest()
                call.cancel()
                raise berth.BerthError(grpc.StatusCode.DEADLINE_EXCEEDED, "out of time")
            harness.store.held = False
            for write in list(harness.store.writes):
                await harness.store.answer(write)
            return await call

        monkeypatch.setattr(client, "bind_group", slow)
        driver = driver_on(harness, client)
        await driver.step(wait=0)
        await driver.wait_for_attempts()
    assert len(harness.placements()) == size


async def test_list_reserve_release_bind() -> None:
    """A list row, a member or a popped key can identify the tree. A failed write is returned, not raised."""
    harness = await stage(composite("c", 1), pod_group(parent="c"), *gang(2), room(2))
    async with connected(harness) as client:
        root, leaf = [each async for each in listing.groups(client)]
        assert (leaf.parent, leaf.gang, leaf.minimum, leaf.pending) == ("c", True, 2, 2)
        held = await client.reserve_group(root, hold=7, owner_token=CALLER)
        first = held.reservations[0]
        assert (held.held, held.plan.root.placed, first.held_until.seconds - first.created_at.seconds) == (2, 2, 7)
        member = berth.run(first.item.name, namespace="ns", uid=first.item.uid)
        assert await client.release_group(member, owner_token=CALLER) == 2
        (popped,) = await client.pop()
        brief = await client.reserve_group(popped, attempt_id=popped.attempt_id, brief=True)
        assert (brief.held, len(brief.reservations), brief.plan.HasField("root")) == (2, 0, False)
        harness.store.failures = [RefusedError("no", code=422, reason="Invalid")]
        bound = await client.bind_group(leaf, attempt_id=popped.attempt_id)
        refused, assigned = bound.members
        assert (bound.failed, refused.failure.reason, assigned.bound.candidate.name) == (1, "BIND_REFUSED", "p1")
        harness.pump()
        assert (await client.list_groups(names=["g"])).groups[0].state == GROUP_STATE_PARTIALLY_BOUND


@pytest.mark.parametrize("method", ["reserve_group", "bind_group", "release_group"])
async def test_a_write_names_one_incarnation_of_a_group(method: str) -> None:
    """A write is rejected if the UID is missing or stale, or if the group is given as manifests."""
    async with connected(await stage(pod_group(), *gang(2), room(2))) as client:
        for group, want in (
            ("ns/g", "UID_REQUIRED"),
            (berth.run("g0", namespace="ns"), "UID_REQUIRED"),
            (berth.pod_group("g", namespace="ns", uid="old"), "STALE_ITEM"),
        ):
            with pytest.raises(berth.BerthError) as caught:
                await getattr(client, method)(group)
            assert caught.value.reason == want
        with pytest.raises(ValueError, match="can only be planned"):
            await getattr(client, method)(berth.inline_group(pod_group()))
