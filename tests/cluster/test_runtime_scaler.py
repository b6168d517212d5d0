"""examples/runtime_scaler.py as a process, with only its own Role, beside the real Deployment controller."""

import asyncio
import sys
from contextlib import ExitStack
from itertools import count
from math import inf
from random import Random

import pytest
import yaml

from testkit.chart.installed import NAMESPACE, account_token, server_kubeconfig, write_server_files
from testkit.cluster import runtime
from testkit.cluster.api import admin
from testkit.cluster.controllers import controlling
from testkit.cluster.kubeconfigs import kubeconfig, unverified
from testkit.cluster.processes import Process, install_crd
from testkit.e2e.process import ANY_PORT, COMMAND
from testkit.paths import ROOT
from testkit.programs.ports import free_port

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(900)]
CYCLES = 20
MOST_PODS = 4
PATIENCE_SECONDS = 150


def install_server(chart, cluster, folder, address):
    rendered = chart.install(cluster.kubeconfig(), NAMESPACE, {"kinds": {"run": {"mode": "schedule"}}})
    write_server_files(rendered, folder)
    source = ("--config", str(folder / "berth.yaml"), "--kubeconfig", server_kubeconfig(cluster, folder))
    ports = ("--listen", address, "--advertise", address, "--health-listen", ANY_PORT, "--metrics-listen", "off")
    return Process([COMMAND, "serve", *source, *ports], folder / "server.log")


def install_scaler(cluster, folder, address):
    """Create the example's objects. No kubelet runs, so return a process with the Deployment's arguments."""
    cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": runtime.NAMESPACE}})
    objects = list(yaml.safe_load_all((ROOT / "examples/runtime-scaler.yaml").read_text()))
    for each in objects:
        api = "/api/v1" if each["apiVersion"] == "v1" else f"/apis/{each['apiVersion']}"
        cluster.call("POST", f"{api}/namespaces/{runtime.NAMESPACE}/{each['kind'].lower()}s", each)
    (container,) = objects[-1]["spec"]["template"]["spec"]["containers"]

    own = folder / "scaler"
    own.mkdir()
    (own / "token").write_text(account_token(cluster, "runtime-scaler", "berth", namespace=runtime.NAMESPACE))
    user = {"token": account_token(cluster, "runtime-scaler", namespace=runtime.NAMESPACE)}
    connection = (f"--server={address}", f"--ca={folder}/ca.crt", f"--token-file={own}/token")
    limits = (f"--max={MOST_PODS}", "--period=0.3", "--window=0.6")
    command = [sys.executable, "-u", str(ROOT / "examples/runtime_scaler.py"), *container["args"], *connection, *limits]
    return Process(command, folder / "scaler.log", {"KUBECONFIG": kubeconfig(own, unverified(cluster), scaler=user)})


async def test_no_pod_with_work_is_removed(chart, new_cluster, tmp_path, seed):
    cluster = new_cluster()
    install_crd(cluster, runtime.CRD)
    address = f"127.0.0.1:{free_port()}"
    server = install_server(chart, cluster, tmp_path, address)
    scaler = install_scaler(cluster, tmp_path, address)
    with controlling(cluster, "deployment", "replicaset"), ExitStack() as stack:
        for process in (server, scaler):
            process.start()
            stack.callback(process.kill)
        async with admin(cluster) as api:
            load = Load(runtime.PlayedRuntime(api), Random(seed))
            await load.pool.create()
            await load.pool.submit("function", inf, mode={"function": {"handler": "main.handle"}})
            killed_in = {2: scaler, 5: server, 8: scaler, 11: scaler, 14: server, 17: scaler}
            for cycle in range(CYCLES):
                async with asyncio.timeout(PATIENCE_SECONDS):
                    await load.grow()
                    if victim := killed_in.get(cycle):
                        await load.until_logged(scaler.log, load.rng.choice(("draining", "leaving")))
                        victim.kill()
                        victim.start()
                    await load.shrink()
    assert len(load.pool.removed) >= 2 * CYCLES
    assert "Forbidden" not in scaler.log.read_text()


class Load:
    """Runs arrive all the time, in a rush or as a trickle."""

    def __init__(self, pool, rng):
        self.pool = pool
        self.rng = rng
        self.numbers = count()

    async def grow(self):
        while len(self.pool.pods) < MOST_PODS:
            await self.step(most_runs=MOST_PODS * runtime.SLOTS + 2)

    async def shrink(self):
        while len(self.pool.pods) > MOST_PODS - 2:
            await self.step(most_runs=3)

    async def until_logged(self, log, word):
        before = log.read_text().count(word)
        while log.read_text().count(word) == before:
            await self.step(most_runs=3)

    async def step(self, *, most_runs):
        while len(self.pool.seconds_of) < most_runs:
            await self.pool.submit(f"r{next(self.numbers)}", self.rng.uniform(0.1, 2))
        await self.pool.step()
        assert len(self.pool.pods) <= MOST_PODS
