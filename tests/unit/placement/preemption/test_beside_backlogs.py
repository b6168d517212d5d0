"""The writes of a preemption wait neither for other Pods' status, nor for another tenant, nor for an old backoff."""

import pytest

from berth_server.api.ports import RefusedError
from berth_server.placement.writes.reconciler import MESSAGES_A_SECOND
from testkit.pods import node_json, pod_json
from testkit.victims.builders import gang, high
from testkit.victims.other_schedulers import N1, N2, URGENT, ours, started, taints, theirs
from testkit.victims.preempting import Preempting


async def run_beside_slow_writes(harness, seconds):
    """Unlike `run_for`, it does not wait for the writes in flight."""
    for _ in range(round(seconds * 10)):
        harness.pump()
        await harness.driver.step(wait=0)
        await harness.rest()
        await harness.advance(0.1)


async def test_a_nomination_overtakes_the_preemptors_own_first_message():
    harness = await started(N1, ours(priority=500))
    patch_status = harness.store.patch_status

    async def hanging(ref, status, *, version):
        if ref.name.startswith("slow"):
            await harness.clock.sleep(10)
        return await patch_status(ref, status, version=version)

    harness.store.patch_status = hanging
    for arrivals in ([pod_json(f"slow{number}", cpu="9") for number in range(40)], [URGENT], [ours("v", "n2"), N2]):
        harness.api.load(arrivals)
        await run_beside_slow_writes(harness, 2)
    assert harness.evicted == ["v"]
    await harness.service.stop()


@pytest.mark.costly
@pytest.mark.parametrize("seconds", [0.1, 0.6, 5], ids=["at once", "slowly", "after hanging"])
async def test_refused_preemptors_do_not_stop_those_of_another_namespace(seconds):
    full = [thing for number in range(2, 7) for thing in (node_json(f"n{number}"), ours(f"v{number}", f"n{number}"))]
    harness = await started(N1, ours(priority=50), *full)

    async def dry_run(ref, _target):
        if ref.namespace == "bad":
            await harness.clock.sleep(seconds)
            raise RefusedError("no", code=403, reason="Forbidden")

    harness.store.dry_run_bind = dry_run
    for number in range(14):
        harness.put(pod_json(f"bad{number}", cpu="2", priority=10, namespace="bad"))
        await run_beside_slow_writes(harness, 0.5)
        if number == 0:
            harness.put(pod_json("urgent", cpu="2", priority=100, nodeSelector={"kubernetes.io/hostname": "n1"}))
    assert harness.evicted == ["low"]
    await harness.service.stop()


@pytest.mark.costly
async def test_a_withdrawal_goes_before_first_messages_and_then_overrides_nothing():
    harness = await started(N1, ours(), URGENT)
    harness.api.load([pod_json(f"p{number}", cpu=f"{3000 + number}m") for number in range(4 * MESSAGES_A_SECOND)])
    await harness.drive()
    await harness.delete("Node", "n1", "")
    await harness.run_for(1)
    assert not harness.nominated("urgent")
    await harness.set_status("Pod", "urgent", nominatedNodeName="n9")
    harness.pump()
    assert harness.service.state.items["ns/urgent"].nominated == "n9"


async def test_a_taint_goes_as_soon_as_a_lagging_watch_has_caught_up():
    harness = await started(N1, ours(), URGENT, guard="taint")
    await harness.label("Node", "n1", "", changed="yes")
    await harness.delete("Pod", "urgent")
    harness.pump("Pod")
    await harness.advance(70)
    assert taints(harness)
    await harness.run_for(2)
    assert not taints(harness)


async def test_a_lost_place_is_stored_once_while_a_dry_run_delays_the_review():
    harness = await started(N1, ours(), N2, ours("other", "n2", priority=5), URGENT)
    harness.store.dry_run_bind = lambda *_: harness.clock.sleep(1.5)
    harness.api.load([pod_json("second", cpu="2", priority=100)])
    await run_beside_slow_writes(harness, 0.1)
    generation = harness.service.state.generation
    harness.put(theirs("taker", on="n1"))
    await run_beside_slow_writes(harness, 1)
    assert harness.service.state.generation == generation + 2
    await harness.service.stop()


@pytest.mark.parametrize("preemptor", [[high("g0")], gang()], ids=["pod", "gang"])
@pytest.mark.parametrize(
    ("with_room", "is_woken"),
    [
        pytest.param(("n2", "n3"), True, id="being bound elsewhere"),
        pytest.param(("n0", "n1"), True, id="being bound beside the victims"),
        pytest.param(("n0", "n1"), False, id="fits beside the victims"),
    ],
)
async def test_no_victim_is_marked_for_a_preemptor_that_found_room_during_its_dry_run(preemptor, with_room, is_woken):
    nodes = [node_json("n0", cpu="4"), node_json("n1", cpu="4"), node_json("n2"), node_json("n3")]
    victims = [pod_json(f"v{number}", cpu="2", on=f"n{number}") for number in range(2)]
    protected = [high(f"on-n{number}", 500, on=f"n{number}") for number in range(4)]
    harness = await Preempting(*nodes, *victims, *protected, *preemptor).start()
    harness.store.dry_run_bind = lambda *_: harness.clock.sleep(1.8)  # the real bind is as slow
    await run_beside_slow_writes(harness, 0.2)
    assert harness.service.state.kept_places
    for name in with_room:
        await harness.delete("Pod", f"on-{name}")
    if is_woken:  # as by the end of a standing reservation; its bind is then in flight when the dry run ends
        harness.service.queue.activate(preemptor[0]["metadata"]["uid"], harness.clock.monotonic(), reset=True)
    await run_beside_slow_writes(harness, 6)
    assert harness.get("g0")["spec"]["nodeName"] in with_room
    assert [harness.condition(name, "DisruptionTarget") for name in ("v0", "v1")] == [{}, {}]
    await harness.service.stop()
