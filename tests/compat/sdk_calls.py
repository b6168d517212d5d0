"""Calls every RPC of the server at the given address, through the SDK that is on the path."""

import asyncio
import json
import sys
from contextlib import aclosing

import pytest

import berth


def manifest(name, cpu="1", **spec):
    container = {"name": "main", "image": "main:1", "resources": {"requests": {"cpu": cpu}}}
    metadata = {"name": name, "namespace": "ns"}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container], **spec}}


def read(client):
    """Call the read-only RPCs."""
    assert client.server_info().synced
    assert len(list(client.each(berth.listing.runs, namespace="ns"))) == 6
    assert "web" in [each.key.name for each in client.list_pods().pods]
    assert [each.key.name for each in client.list_groups().groups] == ["g"]
    assert [each.candidate.name for each in client.list_candidates(namespace="ns").candidates] == ["p1"]
    assert client.list_pending().items
    assert client.filter("ns/a").diagnosis.feasible == 1
    assert client.score(berth.pod("web", namespace="ns")).chosen.name == "n1"
    assert client.explain("ns/waits").reason == "NoRuntimePods"
    assert client.simulate(berth.whatif.step("ns/a")).fits
    assert isinstance(berth.outcome(client.plan("ns/waits", dry_run=True)), berth.Unschedulable)
    with pytest.raises(berth.errors.NotFoundError) as failure:
        client.explain("ns/no-such-run")
    assert failure.value.metadata["name"] == "no-such-run"


def explain_and_simulate(client):
    causes = client.explain_pending(namespace="ns").causes
    assert [[key.name for key in cause.items] for cause in causes if "NoRuntimePods" in cause.reasons] == [["waits"]]
    assert "foreign" not in [row.item.name for row in client.list_pending().items]
    assert "foreign" in [row.item.name for row in client.each(berth.listing.pending, include_unqueued=True)]
    assert client.score("pod/ns/web").chosen.name == "n1"

    on_n2 = manifest("urgent", priorityClassName="high", nodeSelector={"kubernetes.io/hostname": "n2"})
    high = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 9}
    assert not client.simulate(on_n2, objects=[high]).fits
    (result,) = client.simulate(on_n2, objects=[high], preempt=True).results
    assert [victim.name for victim in result.preemption.victims] == ["low"]
    preview = client.preview_preemption(manifest("urgent", priority=9, nodeSelector=on_n2["spec"]["nodeSelector"]))
    assert [(victim.name, victim.candidate) for victim in preview.victims] == [("low", "n2")]

    assert client.simulate([manifest("new", cpu="500m")], copies="max").copies == 4
    (moved,) = client.simulate(changes=[berth.whatif.drain(berth.whatif.node("n2"))]).evicted
    assert moved.fits

    assert [each.key.name for each in client.list_pods(candidate="n2").pods] == ["low"]
    assert not client.list_runs(candidate="p1").runs
    assert client.list_candidates(namespace="ns", include_labels=True).candidates
    assert client.simulate(manifest("new"), update=True).fits
    assert not client.simulate(manifest("large", cpu="3"), remedies=True).fits


def hold(client):
    """Hold a gang, and hold, renew and bind a Run."""
    with client.hold_group(client.list_groups().groups[0]) as held:
        assert len(held.reservations) == 2
    with pytest.raises(berth.errors.NotFoundError) as failure:
        client.get_reservation(held.reservation)
    assert failure.value.cause == "Released"
    with client.hold(client.list_runs(names=["c"]).runs[0]) as held:
        assert client.renew_reservation(held.reservation, hold=60).id == held.reservation.id
        assert held.bind().candidate.name == "p1"


def wait(client):
    """Wait in line for a Run, pass its reservation on, and renew that in a batch."""
    with client.hold(berth.run("a", namespace="ns"), wait=30) as held:
        held.transfer(berth.run("b", namespace="ns"))
        assert held.reservation.item.name == "b"
        renewal = berth.v1.placement_service_pb2.Renewal(reservation_ids=[held.reservation.id])
        assert not client.renew_reservations([renewal]).failures
    assert not client.list_reservations().reservations


def place(client):
    """Reserve, release and bind a Run."""
    (listed,) = client.list_runs(namespace="ns", names=["a"]).runs
    run = berth.run("a", namespace="ns", uid=listed.key.uid)
    assert isinstance(berth.outcome(client.plan(run)), berth.Reserved)
    (held,) = client.list_reservations().reservations
    assert client.release(held.id)
    client.bind(client.reserve(run, held.candidate).reservation.id)
    assert isinstance(berth.outcome(client.plan(run)), berth.AlreadyAssigned)
    request = berth.v1.placement_service_pb2.PlanRequest(item=berth.run("b", namespace="ns"), dry_run=True)
    (result,) = berth.batch_results(client.plan_batch([request]))
    assert isinstance(berth.outcome(result), berth.Fits)


def place_group(client):
    """Plan, reserve, release and bind a gang."""
    (group,) = client.list_groups().groups
    assert client.plan_group(group).root.placed == 2
    client.reserve_group(group)
    assert client.release_group(group) == 2
    client.reserve_group(group)
    client.bind_group(group)
    assert [each.assigned.name for each in client.list_runs(namespace="ns", names=["g1", "g2"]).runs] == ["p1", "p1"]


async def stream(target):
    """Drive one item over a stream, and read the other streams."""
    async with berth.StreamClient(target) as client:
        (popped,) = await client.pop()
        assert isinstance(berth.outcome(await client.plan(popped.item, attempt_id=popped.attempt_id)), berth.Reserved)
        await client.done(popped.attempt_id)
    async with berth.Client(target) as client:
        (popped,) = await client.pop()
        await client.filter(popped.item, attempt_id=popped.attempt_id, counts_only=True)
        await client.done(popped.attempt_id)
        async with aclosing(client.watch_queue_stats()) as stats:
            assert (await anext(stats)).ByteSize()
        assert "a" in [each.key.name async for batch in client.watch_decisions(once=True) for each in batch.decisions]
        assert json.loads("".join([each.chunk async for each in client.dump()]))["items"]


if __name__ == "__main__":
    with berth.SyncClient(sys.argv[1]) as opened:
        for calls in (read, explain_and_simulate, wait, place, hold, place_group):
            calls(opened)
    asyncio.run(stream(sys.argv[1]))
    sys.stdout.write(berth.__file__)
