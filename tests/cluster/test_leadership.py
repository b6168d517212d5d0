"""Failover between two replicas under load: the leader exits, crashes, freezes, or cannot renew its Lease."""

import asyncio
import json
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import grpc
import pytest

import berth
from berth_server.api.requests import BindRequest, ExistingItem, PlanRequest
from testkit.cluster.api import JSON, Api, admin, path_of
from testkit.cluster.berth import serving, until
from testkit.cluster.binaries import Binaries
from testkit.cluster.faults import resetting
from testkit.cluster.kruntimes import add_pod, beating, run_manifest
from testkit.cluster.observer import observing
from testkit.cluster.processes import Cluster
from testkit.cluster.proxy import Exchange, passing, proxying
from testkit.cluster.replicas import Pair, Replica, is_write, start
from testkit.cluster.rounds import FAULTS, scene_on
from testkit.cluster.tenant import tenant_on

pytestmark = pytest.mark.cluster
LEASES = "/apis/coordination.k8s.io/v1/namespaces/{}/leases"


@pytest.mark.slow
@pytest.mark.timeout(600)
async def test_leaders_fail(binaries: Binaries, tmp_path: Path) -> None:
    """After each fault, every item is assigned once, no candidate is overcommitted, and scheduling resumes in time."""
    async with scene_on(binaries, tmp_path, load=0.2) as scene:
        for fault in FAULTS:
            outcome = await scene.play(fault)
            assert outcome.is_in_time, outcome


async def test_a_write_in_flight_at_a_stop_is_counted(shared_cluster: Cluster) -> None:
    """The only way to overcommit: a write passes the fence but is delayed until the next leader has used the slot."""
    in_flight, resumed = asyncio.Event(), asyncio.Event()

    async def stopped(exchange: Exchange) -> None:
        in_flight.set()
        await resumed.wait()
        await passing(exchange)

    async with tenant_on(shared_cluster, {"Run": [1]}) as tenant, proxying(shared_cluster) as proxy:
        proxy.on(lambda request: request.is_assignment, stopped)
        proxy.always(is_write, resetting)
        await tenant.create("Run", "a")
        async with serving(shared_cluster.kubeconfig(server=proxy.url)):
            await until(in_flight.is_set, "the old leader's write is in flight")
            await tenant.create("Run", "b")
            async with serving(shared_cluster.kubeconfig(), driven=False) as new:
                planned = await new.service.plan(PlanRequest(ExistingItem("Run", tenant.namespace, "b"), "caller"))
                await new.service.bind(BindRequest(planned.reservation_id, "caller"))
                resumed.set()
                await until(lambda: new.metric("berth_overcommits_total") == 1, "the overcommit is counted")
                assert new.metric("berth_overcommitted_candidates") == 1
        await tenant.caught_up()
        assert len(tenant.ledger.overcommits) == 1


@asynccontextmanager
async def replica(cluster: Cluster, *flags: str, user: str = "admin") -> AsyncIterator[Replica]:
    """Run one replica until the block ends."""
    started = await start(cluster, *flags, user=user)
    try:
        yield started
    finally:
        await started.close()


async def until_scheduled(api: Api, namespace: str) -> JSON:
    async with asyncio.timeout(60):
        while True:
            runs: list[JSON] = (await api.send("GET", path_of("Run", namespace)))["items"]
            for run in runs:
                if run.get("status", {}).get("phase") == "Scheduled":
                    return run
            await asyncio.sleep(0.05)


async def test_callers_are_led_to_the_leader(shared_cluster: Cluster) -> None:
    """A follower serves reads without reservations, redirects other calls to the leader, and writes nothing."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        pod = await add_pod(api, namespace, "p", {"runs": 1})
        lease = ("--lease-namespace", namespace, "--driver", "off")
        run = await api.create(run_manifest(namespace, "a"))
        async with beating(api, [pod]), Pair(shared_cluster, *lease) as pair:
            target = pair.follower.process.listen[0]
            async with berth.Client(target) as client:
                named = berth.run("a", namespace=namespace, uid=run["metadata"]["uid"])
                read = await client.score(named, any_replica=True)
                assert (read.snapshot.leader, read.snapshot.reservations_included) == (False, False)
                planned = await client.plan(named)
                assert planned.snapshot.leader
                await client.bind(planned.reserved.id)
                assert (await client.server_info()).leader is False
            await until_scheduled(api, namespace)
            assert not pair.follower.writes
        await api.clear(namespace)


async def test_a_reader_sends_no_write(shared_cluster: Cluster) -> None:
    """A reader has every right and sees a pending Run, but the audit log shows only reads from start to exit."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        pod = await add_pod(api, namespace, "p", {"runs": 1})
        await api.create(run_manifest(namespace, "a"))
        flags = ("--role", "reader", "--events", "on", "--lease-namespace", namespace)
        async with beating(api, [pod]), replica(shared_cluster, *flags, user="reader") as reader:
            await reader.until_serving()
            async with berth.Client(reader.process.listen[0]) as client:
                assert (await client.score(f"{namespace}/a", any_replica=True)).chosen.name == "p"
                client.waits_for_leader = False
                with pytest.raises(berth.BerthError) as caught:
                    await client.plan(f"{namespace}/a", dry_run=True)
            assert (caught.value.code, caught.value.reason) == (grpc.StatusCode.UNAVAILABLE, "NO_LEADER")
            reader.process.signal(signal.SIGTERM)
            assert await reader.exit_code() == 0
        await api.clear(namespace)
    audited = [json.loads(line) for line in (shared_cluster.folder / "audit.log").read_text().split("\n")[:-1]]
    assert {each["verb"] for each in audited} == {"get", "list", "watch"}


async def test_the_other_schedulers_lease_is_waited_for(shared_cluster: Cluster) -> None:
    """While the other scheduler holds the Lease, Berth logs the holder and writes nothing. Then it takes over."""
    name = "kruntimes-scheduler.kruntimes.com"
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        held: JSON = {
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {"namespace": namespace, "name": name, "labels": {"theirs": "kept"}},
            "spec": {"holderIdentity": "kruntimes-scheduler-0", "leaseDurationSeconds": 15},
        }
        lease = await api.send("POST", LEASES.format(namespace), held)
        pod = await add_pod(api, namespace, "p", {"runs": 1})
        await api.create(run_manifest(namespace, "a"))
        flags = ("--lease-namespace", namespace, "--lease-name", name)
        async with beating(api, [pod]), replica(shared_cluster, *flags) as waiting:
            said = await asyncio.to_thread(waiting.process.until, "another replica leads")
            assert said["holder"] == "kruntimes-scheduler-0"
            assert not waiting.writes
            lease["spec"]["holderIdentity"] = ""
            await api.send("PUT", f"{LEASES.format(namespace)}/{name}", lease)
            await waiting.until("leading")
            await until_scheduled(api, namespace)
        taken = await api.send("GET", f"{LEASES.format(namespace)}/{name}")
        assert taken["metadata"]["labels"] == {"theirs": "kept", "berth.dev/places-runs": "true"}
        assert taken["spec"]["leaseTransitions"] == 1
        await api.clear(namespace)


async def test_nothing_is_decided_on_a_watch_that_is_behind(shared_cluster: Cluster) -> None:
    """The follower's watch missed that the last slot was taken. It relists on takeover, so it does not overcommit."""
    async with admin(shared_cluster) as api, observing(shared_cluster) as observer:
        namespace = await api.new_namespace()
        for name in ("a", "b"):
            await api.create(run_manifest(namespace, name))
        async with Pair(shared_cluster, "--lease-namespace", namespace) as pair:
            watches = [each for each in pair.follower.proxy.watches if each.request.is_watch_of("runs")]
            assert watches
            for watch in watches:
                watch.silent = True
            observer.knows(pod := await add_pod(api, namespace, "p", {"runs": 1}))
            async with beating(api, [pod]):
                first = (await until_scheduled(api, namespace))["metadata"]["name"]
                pair.leader.process.signal(signal.SIGTERM)
                await pair.follower_leads()
                # The second Run fits only after the first one is deleted.
                await api.send("DELETE", path_of("Run", namespace, first))
                second = await until_scheduled(api, namespace)
            assert second["status"]["assignedPodUID"] == pod["metadata"]["uid"]
            assigned = [
                each for _, each in pair.follower.writes if each.startswith("PATCH") and f"/runs/{first}/" in each
            ]
            assert not assigned, "it knew that the first one is assigned"
        assert len(observer.judge()) == 2
        await api.clear(namespace)
