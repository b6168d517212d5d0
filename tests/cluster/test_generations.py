"""One server, without a setting, on the CRDs of both generations of kruntimes and beside its scheduler."""

import asyncio

import pytest

from berth.cli.doctor.findings import State
from berth_server.app.doctor import examine
from berth_server.app.errors import StartError
from berth_server.app.wiring import build_parts
from berth_server.config.file import Config
from berth_server.config.loading import parse_config
from berth_server.config.settings import Settings
from berth_server.kube.election.lease import KRUNTIMES_LEASE
from testkit.cluster.api import admin, path_of
from testkit.cluster.berth import PATIENCE, serving, until
from testkit.cluster.kruntimes import (
    GENERATIONS,
    add_pod,
    beating,
    claim,
    crds_of,
    now,
    reap,
    run_manifest,
    succeed,
)
from testkit.cluster.processes import install_crd
from testkit.fakes.log import NullLog

pytestmark = pytest.mark.cluster
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"


async def answer_to(api, name, **spec):
    await api.create(run_manifest("default", name, **spec))
    async with asyncio.timeout(PATIENCE):
        while not (status := (await api.get("Run", "default", name)).get("status")):
            await asyncio.sleep(0.05)
    return status["phase"], status.get("mode")


async def change_generation(api, generation):
    for crd in crds_of(generation):
        path = f"{DEFINITIONS}/{crd['metadata']['name']}"
        await api.send("PUT", path, await api.send("GET", path) | {"spec": crd["spec"]})
    is_later = generation == GENERATIONS[1]
    probe = run_manifest("default", "probe", termination={"mode": "Immediate"})
    dry_run = f"{path_of('Run', 'default')}?dryRun=All"
    while ("termination" in (await api.send("POST", dry_run, probe))["spec"]) != is_later:
        await asyncio.sleep(0.1)


async def in_phase(api, name, phase):
    async with asyncio.timeout(PATIENCE):
        while (run := await api.get("Run", "default", name)).get("status", {}).get("phase") != phase:
            await asyncio.sleep(0.05)
    return run


@pytest.mark.parametrize(
    ("generation", "whole_pod", "cancel"),
    [
        (GENERATIONS[0], {"resources": {"requests": {"runs": "2"}}}, {"cancelRequested": True}),
        (GENERATIONS[1], {"mode": {"session": {}}}, {"termination": {"mode": "Immediate"}}),
    ],
    ids=GENERATIONS,
)
async def test_runs_wait_retry_and_end_in_each_generation(bare_cluster, generation, whole_pod, cancel):
    for crd in crds_of(generation):
        install_crd(bare_cluster, crd)
    async with admin(bare_cluster) as api, serving(bare_cluster.kubeconfig("admin")):
        pod = await add_pod(api, "default", "p", {"runs": 2})
        async with beating(api, [pod]):
            await api.create(run_manifest("default", "large", **whole_pod))
            large = await claim(api, await in_phase(api, "large", "Scheduled"))
            for name in ("cancelled", "retried"):
                assert await answer_to(api, name) == ("Pending", None if generation == GENERATIONS[0] else "task")

            await api.patch("Run", "default", "cancelled", {"spec": cancel}, status=False)
            await in_phase(api, "cancelled", "Cancelled")

            await succeed(api, large)
            started = await claim(api, await in_phase(api, "retried", "Scheduled"))
            await reap(api, started)
            assert (await in_phase(api, "retried", "Scheduled"))["status"]["attempt"] == 2


async def test_a_server_follows_an_upgrade_of_kruntimes_and_the_way_back(bare_cluster):
    earlier, later = GENERATIONS
    for crd in crds_of(earlier):
        install_crd(bare_cluster, crd)
    async with admin(bare_cluster) as api, serving(bare_cluster.kubeconfig("admin")) as berth:
        pod = await add_pod(api, "default", "p", {"runs": 9})
        await until(lambda: any(not each.unavailable for each in berth.service.state.candidates.values()), "p is up")
        async with beating(api, [pod]):
            assert await answer_to(api, "a") == ("Scheduled", None)
            assert await answer_to(api, "b", cancelRequested=True) == ("Cancelled", None)

            await change_generation(api, later)
            # The open watch prunes the new field until the API server ends that watch. The next update shows it.
            await answer_to(api, "d", runtime="none", termination={"mode": "Immediate"})
            async with asyncio.timeout(PATIENCE):
                while (await api.get("Run", "default", "d"))["status"]["phase"] != "Cancelled":
                    await api.patch("Run", "default", "d", {"status": {"message": now()}})
                    await asyncio.sleep(0.5)
            assert await answer_to(api, "e") == ("Scheduled", "task")

            await change_generation(api, earlier)
            assert await answer_to(api, "f") == ("Scheduled", None)


@pytest.mark.parametrize(("writer", "want_named"), [("scheduler", True), ("berth-server", False)])
async def test_a_standby_and_doctor_name_the_scheduler_that_holds_the_shared_lease(shared_cluster, writer, want_named):
    """The address is that of a Berth which has crashed, or else of the holder."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
    leases = f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases"
    metadata = {"name": KRUNTIMES_LEASE, "annotations": {"berth.dev/leader-address": "127.0.0.1:1"}}
    spec = {"holderIdentity": "a_1", "leaseDurationSeconds": 600, "renewTime": f"{now()[:19]}.000000Z"}
    kubeconfig = str(shared_cluster.kubeconfig("admin"))
    settings = Settings(kubeconfig=kubeconfig, lease_name=KRUNTIMES_LEASE, lease_namespace=namespace)
    parts = build_parts(settings, Config(), NullLog())
    replica = parts.service.reader.replica

    shared_cluster.call("POST", f"{leases}?fieldManager={writer}", {"metadata": metadata, "spec": spec})
    try:
        findings = [finding.says async for finding in examine(settings, Config())]
        async with parts.connection, asyncio.TaskGroup() as tasks:
            electing = tasks.create_task(parts.candidacy.run(parts.service, "", lead=None))
            await until(lambda: replica.knows_other_leader, "the Lease is read")
            electing.cancel()
    finally:
        shared_cluster.call("DELETE", f"{leases}/{KRUNTIMES_LEASE}")

    texts = [" ".join(findings), str(replica.not_leader()), (await parts.inspector.server_info()).brake]
    assert ["scheduler of kruntimes" in text for text in texts] == [want_named] * 3
    assert bool(replica.address) is not want_named


async def test_the_shared_lease_is_refused_with_runs_off(shared_cluster):
    settings = Settings(kubeconfig=str(shared_cluster.kubeconfig("admin")), lease_name=KRUNTIMES_LEASE)
    config = parse_config("kinds: {run: {mode: 'off'}, pod: {mode: read}}")
    with pytest.raises(StartError, match="--lease-name berth"):
        build_parts(settings, config, NullLog())
    assert [each.check async for each in examine(settings, config) if each.state is State.FAILED] == ["lease"]
