"""examples/gateway.py as a process with only its own Role, beside two replicas of Berth with TLS and tokens."""

import asyncio
import os
import signal
import sys
from collections import Counter
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from itertools import count

import aiohttp
import pytest
import yaml

from berth_server.objects.item import PLACED_BY
from testkit.chart.installed import NAMESPACE, account_token, server_kubeconfig, write_server_files
from testkit.cluster import kruntimes
from testkit.cluster.api import Api, admin, path_of
from testkit.cluster.berth import until
from testkit.cluster.kubeconfigs import kubeconfig, unverified
from testkit.cluster.polling import eventually
from testkit.cluster.processes import Process
from testkit.cluster.tcp_proxy import TcpProxy, running_proxy
from testkit.e2e.process import ANY_PORT, COMMAND
from testkit.paths import ROOT
from testkit.programs.ports import free_port

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600)]
SLOTS = 8
USERS = 4
RUNS = path_of("Run", "data")
VALUES = {
    "kinds": {"run": {"mode": "schedule"}},
    "logFormat": "json",
    "config": {"reservations": {"maxPercentOfPool": 100}},
}


class Replicas:
    """Berth's replicas, and a Service that gives each new connection to the next one that runs."""

    def __init__(self, chart, cluster, folder, stack):
        write_server_files(chart.install(cluster.kubeconfig(), NAMESPACE, VALUES), folder)
        self._source = ("--config", str(folder / "berth.yaml"), "--kubeconfig", server_kubeconfig(cluster, folder))
        self._folder = folder
        self._stack = stack
        self._connections = count()
        self._running = {}
        """By port. The first is the leader."""

    def next_port(self):
        ports = list(self._running)
        return ports[next(self._connections) % len(ports)]

    async def add(self, role):
        port = free_port()
        address = f"127.0.0.1:{port}"
        ports = ("--listen", address, "--advertise", address, "--health-listen", ANY_PORT, "--metrics-listen", "off")
        replica = Process([COMMAND, "serve", *self._source, *ports], self._folder / f"{port}.log")
        replica.start()
        self._stack.callback(replica.kill)
        await until_logged(replica, '"serving"')
        await until_logged(replica, role)
        self._running[port] = replica

    async def replace_leader(self, stop_signal):
        port, successor_port = self._running
        os.kill(self._running.pop(port).pid, stop_signal)
        await until_logged(self._running[successor_port], '"leading"')
        await self.add("another replica leads")


async def until_logged(process, text):
    await asyncio.to_thread(process.wait_until, lambda: text in process.log.read_text())


@dataclass
class Stage:
    api: Api
    replicas: Replicas
    gateway: Process
    http: aiohttp.ClientSession

    async def post(self, body=("hello",)):
        async with self.http.post("/runs", json=body) as answer:
            return answer.status, await answer.json(), answer.headers.get("Retry-After")

    async def runs(self):
        return {run["metadata"]["name"]: run for run in (await self.api.send("GET", RUNS))["items"]}


@asynccontextmanager
async def staged(chart, cluster, folder, **environment):
    cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": "data"}})
    with ExitStack() as stack:
        replicas = Replicas(chart, cluster, folder, stack)
        await replicas.add('"leading"')
        await replicas.add("another replica leads")
        async with admin(cluster) as api, running_proxy(TcpProxy(replicas.next_port)) as service:
            pods = [await add_runtime_pod(api, name) for name in ("python-1", "python-2")]
            port = free_port()
            gateway = install_gateway(cluster, folder, port, BERTH_SERVER=f"127.0.0.1:{service.port}", **environment)
            async with kruntimes.beating(api, pods), aiohttp.ClientSession(f"http://127.0.0.1:{port}") as http:
                gateway.start()
                stack.callback(gateway.kill)
                await until_logged(gateway, "Uvicorn running")
                yield Stage(api, replicas, gateway, http)


async def add_runtime_pod(api, name):
    await kruntimes.add_pod(api, "data", name, {"runs": SLOTS // 2})
    return await api.patch("Pod", "data", name, {"metadata": {"labels": {"runtime": "python"}}}, status=False)


def install_gateway(cluster, folder, port, **environment):
    """Create the example's objects. No kubelet runs, so return a process with the Deployment's command."""
    objects = list(yaml.safe_load_all((ROOT / "examples/gateway.yaml").read_text()))
    for each in objects:
        api = "/api/v1" if each["apiVersion"] == "v1" else f"/apis/{each['apiVersion']}"
        cluster.call("POST", f"{api}/namespaces/data/{each['kind'].lower()}s", each)
    (container,) = objects[-1]["spec"]["template"]["spec"]["containers"]

    (folder / "token").write_text(account_token(cluster, "gateway", "berth", namespace="data"))
    own = folder / "gateway"
    own.mkdir()
    user = {"token": account_token(cluster, "gateway", namespace="data")}
    declared = {each["name"]: each["value"].replace("/etc/berth", str(folder)) for each in container["env"]}
    environment = declared | environment | {"KUBECONFIG": kubeconfig(own, unverified(cluster), gateway=user)}
    local = ("--host=127.0.0.1", f"--port={port}", f"--app-dir={ROOT / 'examples'}")
    return Process([sys.executable, "-m", *container["command"], *local], folder / "gateway.log", environment)


class Users:
    """They send one request after another, and each Run ends at once. So the pool is never full."""

    def __init__(self, stage):
        self.answers = []
        self._stage = stage
        self._is_done = False

    async def keep_sending(self):
        while not self._is_done:
            status, body, _ = await self._stage.post()
            self.answers.append((status, body))
            if status == 201:
                run = await self._stage.api.get("Run", "data", body["run"])
                assert (run["status"]["phase"], run["status"]["assignedPod"]) == ("Scheduled", body["pod"])
                assert await kruntimes.succeed(self._stage.api, run)

    async def until_all_are_answered_again(self):
        enough = len(self.answers) + 2 * USERS
        await until(lambda: len(self.answers) >= enough, "more requests are answered", patience=120)

    def stop(self):
        self._is_done = True


async def test_every_request_starts_its_run_through_failovers_until_the_pool_is_full(chart, new_cluster, tmp_path):
    async with staged(chart, new_cluster(), tmp_path) as stage:
        users = Users(stage)
        async with asyncio.TaskGroup() as tasks:
            for _ in range(USERS):
                tasks.create_task(users.keep_sending())
            await users.until_all_are_answered_again()
            for stop_signal in (signal.SIGTERM, signal.SIGKILL):
                await stage.replicas.replace_leader(stop_signal)
                await users.until_all_are_answered_again()
            users.stop()
        assert [answer for answer in users.answers if answer[0] != 201] == []

        burst = await asyncio.gather(*(stage.post() for _ in range(2 * SLOTS)))
        statuses = Counter((status, retry_after) for status, _, retry_after in burst)
        assert statuses == {(201, None): SLOTS, (429, "1"): SLOTS}

        runs = await stage.runs()
        phases = Counter(run["status"]["phase"] for run in runs.values())
        assert phases == {"Succeeded": len(users.answers), "Scheduled": SLOTS}
        assert not any(PLACED_BY in run["metadata"].get("labels", {}) for run in runs.values())


async def test_the_run_of_a_killed_gateway_is_deleted_and_a_retried_run_is_placed(chart, new_cluster, tmp_path):
    async with staged(chart, new_cluster(), tmp_path, ABANDONED_AFTER_SECONDS="10") as stage:
        _, accepted, _ = await stage.post()
        unanswered = asyncio.create_task(stage.post())
        await eventually(stage.api, RUNS, lambda found: len(found["items"]) == 2)
        stage.gateway.kill()
        with suppress(aiohttp.ClientError):
            await unanswered
        stage.gateway.start()
        await eventually(stage.api, RUNS, lambda found: len(found["items"]) == 1)

        (run,) = (await stage.runs()).values()
        assert run["metadata"]["name"] == accepted["run"]
        assert await kruntimes.reap(stage.api, run)
        await eventually(stage.api, RUNS, lambda found: found["items"][0]["status"]["phase"] == "Scheduled")


async def test_bad_input_is_refused_and_only_a_run_that_was_never_bound_is_deleted(chart, new_cluster, tmp_path):
    cluster = new_cluster()
    async with staged(chart, cluster, tmp_path, ABANDONED_AFTER_SECONDS="10") as stage:
        for body in (["x" * 9000], ["x"] * 300, ["\0"], ["\ud800"], [float("nan")], {"a": 1}, None):
            status, _, _ = await stage.post(body)
            assert status == 422, body

        leaving = asyncio.create_task(stage.post())
        await eventually(stage.api, RUNS, lambda found: len(found["items"]) == 1)
        leaving.cancel()
        await eventually(stage.api, RUNS, lambda found: not found["items"])

        role = "/apis/rbac.authorization.k8s.io/v1/namespaces/data/roles/gateway"
        complete = await stage.api.send("GET", role)
        del complete["metadata"]["resourceVersion"]
        rules = [rule | {"verbs": [verb for verb in rule["verbs"] if verb != "patch"]} for rule in complete["rules"]]
        cluster.call("PUT", role, complete | {"rules": rules})
        status, answer, _ = await stage.post()
        run = (await stage.runs())[answer["run"]]
        assert (status, run["status"]["phase"], PLACED_BY in run["metadata"]["labels"]) == (201, "Scheduled", True)

        cluster.call("PUT", role, complete)
        assert await kruntimes.reap(stage.api, run)
        await eventually(stage.api, RUNS, lambda found: found["items"][0]["status"]["phase"] == "Scheduled")
