"""The extender's bind checks, reserves and binds in one step."""

import asyncio

import pytest

from berth_server.api.errors import Reason
from berth_server.api.results import BindOutcome
from berth_server.placement.extender.binding import WAIT_SECONDS
from testkit.calls.errors import error_of
from testkit.calls.extender import WITH_HOST_PORT, rig_of, theirs
from testkit.pods import claim_json, class_json, node_json, node_of, pod_json

NODES = (node_json("n1"), node_json("n2"))


async def test_pods_that_fit_beside_a_reservation_only_singly_are_not_both_bound():
    rig = await rig_of(*NODES, pod_json("held"), theirs("a"), theirs("b"), held=True)
    await rig.reserve()
    assert rig.filter("n1", name="a") == rig.filter("n1", name="b") == {}
    first, second = rig.bind(name="a"), rig.bind(name="b")
    assert "cannot be bound to n1: node(s) had capacity reserved through Berth" in (await error_of(second)).message
    await rig.harness.rest()
    await rig.harness.store.answer(rig.harness.store.writes[0])
    assert await first is BindOutcome.BOUND


async def test_reserve_counts_a_bind_that_the_watch_has_not_shown():
    rig = await rig_of(*NODES, pod_json("held"), theirs(cpu="2"))
    await rig.bind()
    assert (await error_of(rig.reserve())).reason is Reason.RESERVATION_CONFLICT


async def test_repeated_binds_send_one_binding():
    """Calls come during the write, before the watch shows it, and afterwards."""
    rig = await rig_of(*NODES, theirs(), held=True)
    during = [rig.bind(), rig.bind()]
    assert "is being bound to n1" in (await error_of(rig.bind("n2"))).message
    await rig.harness.rest()
    await rig.harness.store.answer(rig.harness.store.writes[0])
    assert await asyncio.gather(*during) == [BindOutcome.BOUND] * 2
    assert await rig.bind() is BindOutcome.ALREADY_BOUND
    rig.harness.pump()
    assert await rig.bind() is BindOutcome.ALREADY_BOUND
    assert "is already bound to n1" in (await error_of(rig.bind("n2"))).message
    assert (rig.harness.store.written, rig.harness.reservations) == (1, [])
    assert rig.harness.metric("kruntimes_scheduler_sync_total", result="scheduled") == 0


async def test_an_unknown_outcome_keeps_the_capacity():
    rig = await rig_of(*NODES, pod_json("held"), theirs(cpu="2"), held=True)
    binding = rig.bind()
    await rig.harness.rest()
    rig.harness.store.lose(write := rig.harness.store.writes[0])
    assert (await error_of(binding)).reason is Reason.BIND_IN_PROGRESS
    assert (await error_of(rig.reserve())).reason is Reason.RESERVATION_CONFLICT
    await rig.harness.store.land(write)
    rig.harness.pump()
    assert await rig.bind() is BindOutcome.ALREADY_BOUND


@pytest.mark.parametrize("late", ["Pod", "Node", "version"])
@pytest.mark.parametrize("arrives", [pytest.param(True, id="arrives"), pytest.param(False, id="never arrives")])
async def test_a_bind_waits_for_the_view(late, arrives):
    things = {"Pod": theirs(), "Node": NODES[0]}
    rig = await rig_of(*(each for kind, each in things.items() if kind != late))
    if late in things:
        rig.harness.put(things[late])
    else:
        await rig.harness.set_status("Pod", "p", nominatedNodeName="n1")
    binding = rig.bind()
    await rig.harness.advance(0.1)
    assert not binding.done()
    if arrives:
        rig.harness.pump()
    await rig.harness.advance(0.1 if arrives else WAIT_SECONDS)
    if arrives:
        assert (await binding, node_of(rig.harness, "p")) == (BindOutcome.BOUND, "n1")
    else:
        want = {"Pod": Reason.UNKNOWN_ITEM, "Node": Reason.UNKNOWN_CANDIDATE, "version": Reason.STALE_ITEM}[late]
        assert ((await error_of(binding)).reason, rig.harness.reservations) == (want, [])


@pytest.mark.parametrize(
    ("things", "want"),
    [
        pytest.param([pod_json("p")], "its schedulerName selects Berth", id="Berth's own Pod"),
        pytest.param([theirs(terminating=True)], "it is terminating", id="terminating"),
        pytest.param([theirs(), pod_json("o", on="n1", cpu="2")], "insufficient cpu", id="Berth has filled the Node"),
        pytest.param(
            [theirs(**WITH_HOST_PORT), pod_json("o", on="n1", **WITH_HOST_PORT)], "ports", id="Berth has taken the port"
        ),
    ],
)
async def test_what_is_not_bound(things, want):
    rig = await rig_of(*NODES, *things)
    assert want in (await error_of(rig.bind())).message
    assert (rig.harness.store.written, rig.harness.reservations) == (0, [])


async def test_a_pod_of_the_same_name_is_not_bound():
    rig = await rig_of(*NODES, theirs())
    binding = asyncio.create_task(rig.extender.bind("ns", "p", "deleted", "n1"))
    await rig.harness.advance(WAIT_SECONDS + 0.1)
    assert ((await error_of(binding)).reason, node_of(rig.harness, "p")) == (Reason.STALE_ITEM, "")


async def test_claims_and_other_rules_are_left_to_kube_scheduler():
    """Berth would have to provision the claim, and would find no Node with the label or the device."""
    requests = {"example.com/gpu": "1"}
    spec = {
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        "containers": [{"name": "main", "image": "main:1", "resources": {"requests": requests}}],
        "nodeSelector": {"zone": "a"},
        "schedulingGroup": {"podGroupName": "g"},
    }
    rig = await rig_of(*NODES, class_json(), claim := claim_json("data"), theirs(**spec))
    ref = rig.harness.ref(claim["kind"], "data")
    before = rig.harness.api.get(ref)
    assert await rig.bind() is BindOutcome.BOUND
    assert rig.harness.api.get(ref) == before
