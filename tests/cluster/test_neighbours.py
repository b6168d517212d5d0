"""The taint of a preemption on a real API server, and what `doctor` says about another scheduler."""

import asyncio
import signal
import subprocess

import pytest
import yaml

from berth_server.kinds.pod.model.taints import PREEMPTING
from testkit.cluster.api import admin
from testkit.cluster.binaries import RELEASE
from testkit.cluster.extender import create, deletable_pod
from testkit.cluster.gates import scheduling_flags
from testkit.cluster.polling import eventually
from testkit.e2e.process import ANY_PORT, COMMAND, environment, process
from testkit.objects.manifests import node_manifest

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400)]

NODE, PODS = "/api/v1/nodes/n", "/api/v1/namespaces/default/pods"
OTHER = {"key": "example.com/other", "effect": "NoExecute", "timeAdded": "2026-01-01T00:00:00Z"}
TAINTED = [OTHER, {"key": PREEMPTING, "value": "berth", "effect": "NoSchedule"}]
TOLERANT = {"tolerations": [{"key": OTHER["key"], "operator": "Exists"}]}
URGENT = deletable_pod("urgent", 2, schedulerName="berth", priorityClassName="high", **TOLERANT)


async def run(*words):
    done = await asyncio.to_thread(subprocess.run, [COMMAND, *words], capture_output=True, text=True, env=environment())
    return done.stdout


async def test_no_taint_outlasts_a_stop_a_crash_or_an_uninstall(bare_cluster_of, tmp_path):
    cluster, config = bare_cluster_of(RELEASE, flags=scheduling_flags()), tmp_path / "berth.yaml"
    flags = (f"--kubeconfig={cluster.kubeconfig()}", f"--config={config}", "--leader-elect=off")
    serve = (*flags, f"--listen={ANY_PORT}", "--metrics-listen=off")
    async with admin(cluster) as api:

        async def until_taints(want):
            await eventually(api, NODE, lambda stored: stored["spec"]["taints"] == want)

        victim = deletable_pod("victim", 2, nodeName="n", **TOLERANT)
        victim["spec"]["terminationGracePeriodSeconds"] = 250
        await create(api, [{"kind": "PriorityClass", "metadata": {"name": "high"}, "value": 9}])
        await create(api, [node_manifest("n", 2) | {"spec": {"taints": [OTHER]}}, victim])
        for taints in (False, True):
            preemption = {"enabled": True, "taintNodes": taints}
            config.write_text(yaml.safe_dump({"kinds": {"pod": {"mode": "schedule"}}, "preemption": preemption}))
            assert "Berth shares Nodes with another scheduler" in await run("doctor", *flags)
        await create(api, [URGENT])

        for ending, want in ((signal.SIGTERM, [OTHER]), (signal.SIGKILL, TAINTED)):
            with process(*serve) as server:
                await eventually(api, f"{PODS}/victim", lambda stored: "deletionTimestamp" in stored["metadata"])
                await until_taints(TAINTED)
                server.signal(ending)
                await asyncio.to_thread(server.exit_code)
            assert (await api.send("GET", NODE))["spec"]["taints"] == want

        # The next leader takes the preemption over, and removes the taint after the bind.
        with process(*serve) as server:
            await asyncio.to_thread(server.until_serving)
            await api.send("DELETE", f"{PODS}/victim", {"gracePeriodSeconds": 0})
            await until_taints([OTHER])
            assert (await api.send("GET", f"{PODS}/urgent"))["spec"]["nodeName"] == "n"

        await api.send("PUT", NODE, await api.send("GET", NODE) | {"spec": {"taints": TAINTED}})
        assert await run("untaint", *flags) == "node/n untainted\n"
        await until_taints([OTHER])
