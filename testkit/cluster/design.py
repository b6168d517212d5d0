"""A Berth server seen only from outside, through gRPC, the API server and `/metrics`, with a namespace to work in.

A method that creates an object returns once Berth has seen that object.
"""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

import aiohttp
import yaml
from prometheus_client.parser import text_string_to_metric_families

import berth
from berth_server.kube.election.lease import LEASES
from testkit.cluster.api import path_of
from testkit.cluster.berth import PATIENCE
from testkit.cluster.kruntimes import add_pod, beating, run_manifest
from testkit.cluster.replicas import start
from testkit.cluster.watch_faults import watching

PREFIX = "kruntimes_scheduler_"
FOR_CALLER = {"berth.dev/placed-by": "the-test"}


class Servers:
    """Starts the servers. A start takes longer than most tests, so a test reuses the last server if it can."""

    def __init__(self, cluster, api, folder):
        self.api = api
        self.leader = None
        self.client = None
        self.watch_flows = asyncio.Event()
        """While this is clear, Berth sees no change of any Run."""
        self.reusable_for = None
        """The configuration of the leader, or None if a test has disturbed it."""
        self._cluster = cluster
        self._file = folder / "berth.yaml"
        self._lease_namespace = ""
        self._stack = AsyncExitStack()

    @asynccontextmanager
    async def world(self, config):
        """Yield a World in a new namespace, whose server has this configuration file."""
        self.watch_flows.set()
        if config != self.reusable_for:
            await self.aclose()
            self._file.write_text(yaml.safe_dump(config))
            self._lease_namespace = await self.api.new_namespace()
            await self.use(await self._start())
            self.reusable_for = config
        async with AsyncExitStack() as stack:
            world = World(self, await self.api.new_namespace(), stack)
            stack.push_async_callback(world.clear)
            await world.reset_counts()
            yield world

    async def start_standby(self):
        self.reusable_for = None
        return await self._start()

    async def _start(self):
        replica = await start(self._cluster, "--lease-namespace", self._lease_namespace, "--config", str(self._file))
        self._stack.push_async_callback(replica.close)
        replica.proxy.always(lambda request: request.is_watch_of("runs"), watching(self._while_the_watch_flows))
        await replica.until_serving()
        return replica

    async def _while_the_watch_flows(self, bursts):
        async for events in bursts:
            await self.watch_flows.wait()
            yield events

    async def use(self, replica):
        """Wait until the replica leads, and send all further calls to it."""
        await replica.until("leading")
        self.leader = replica
        self.client = await self._stack.enter_async_context(berth.Client(replica.process.listen[0], deadline=PATIENCE))

    async def aclose(self):
        await self._stack.aclose()
        if self._lease_namespace:  # the next server would give way to this Lease until it expires
            await self.api.send("DELETE", LEASES.path(self._lease_namespace))


async def until(ask, want):
    """Repeat a question until it has the wanted answer. After PATIENCE, fail with the last answer."""
    clock = asyncio.get_running_loop().time
    deadline = clock() + PATIENCE
    while (got := await ask()) != want:
        assert clock() < deadline, f"got {got}, want {want}"
        await asyncio.sleep(0.02)


class World:
    """The objects of one test, and what Berth says about them."""

    def __init__(self, servers, namespace, stack):
        self.servers = servers
        self.api = servers.api
        self.namespace = namespace
        self._stack = stack
        self._heartbeats = {}
        self._baseline = {}

    @property
    def client(self):
        return self.servers.client

    def intercept_bind(self, fault):
        """Apply a fault to the next write of an assignment."""
        self.servers.reusable_for = None
        self.servers.leader.proxy.on(lambda request: request.is_assignment, fault)

    async def clear(self):
        """Delete the Pods before the Runs, so that no Run is placed meanwhile and counted for the next test."""
        self.servers.watch_flows.set()
        await self.api.send("DELETE", path_of("Pod", self.namespace))
        await until(self._pods, [])
        await self.api.send("DELETE", path_of("Run", self.namespace))
        await until(self._runs, [])
        await self.api.send("DELETE", path_of("PersistentWorkspace", self.namespace))

    async def _pods(self, *names):
        listed = await self.client.list_candidates(namespace=self.namespace, names=names)
        return [(each.candidate.uid, each.available) for each in listed.candidates]

    async def _runs(self, *names):
        return [each.key.name for each in (await self.client.list_runs(namespace=self.namespace, names=names)).runs]

    # --- objects ------------------------------------------------------------------------------------------------------

    async def pod(self, name, node="", **capacity):
        """Create a Runtime Pod that sends heartbeats, and return its UID."""
        pod = await add_pod(self.api, self.namespace, name, capacity, node)
        self._heartbeats[name] = await self._stack.enter_async_context(AsyncExitStack())
        await self._heartbeats[name].enter_async_context(beating(self.api, [pod]))
        uid = pod["metadata"]["uid"]
        await until(partial(self._pods, name), [(uid, True)])
        return uid

    async def break_pod(self, name, status):
        """Stop a Pod's heartbeats, and write its status."""
        await self._heartbeats[name].aclose()
        await self.api.patch("Pod", self.namespace, name, {"status": status})

    async def delete_pod(self, name):
        await self._heartbeats[name].aclose()
        await self.api.send("DELETE", path_of("Pod", self.namespace, name))

    async def run(self, name, labels=None, **spec):
        """Create a Run for Berth's driver, and return it as an item for calls."""
        made = await self.api.create(run_manifest(self.namespace, name, labels=labels, **spec))
        await until(partial(self._runs, name), [name])
        return berth.run(name, namespace=self.namespace, uid=made["metadata"]["uid"])

    async def own_run(self, name, labels=None, **spec):
        """Create a Run that the driver leaves to the test's calls."""
        return await self.run(name, FOR_CALLER | (labels or {}), **spec)

    async def active_run(self, name, pod, labels=None, **spec):
        """Create a Run that is assigned to that Pod."""
        await self.client.bind((await self.own_run(name, labels, **spec), pod))
        await self.until_reserved([])

    async def waiting_run(self, name, labels=None, **spec):
        """Create a Run that fits nowhere, and return its message once the driver has tried it."""
        await self.run(name, labels, **spec)

        async def has_message():
            return "message" in await self.status(name)

        await until(has_message, want=True)
        status = await self.status(name)
        assert status["phase"] == "Pending"
        return status["message"]

    async def finish(self, name):
        await self.api.patch("Run", self.namespace, name, {"status": {"phase": "Succeeded"}})

    # --- observations -------------------------------------------------------------------------------------------------

    async def status(self, name):
        return (await self.api.get("Run", self.namespace, name)).get("status", {})

    async def until_phase(self, name, want):
        """Return the Run's status once it has that phase."""

        async def phase():
            return (await self.status(name)).get("phase")

        await until(phase, want)
        return await self.status(name)

    async def pod_of(self, name):
        """Wait until the Run is assigned, and return the name of its Pod."""
        return (await self.until_phase(name, "Scheduled"))["assignedPod"]

    def probe(self, labels=None, **spec):
        """Return a Run that does not exist, as an item for Filter and Score."""
        return berth.manifest(run_manifest(self.namespace, "probe", labels=labels, **spec))

    async def rejections(self, labels=None, **spec):
        """Return what Filter says about each Pod for such a Run: `plugin/reason`, or an empty string if it fits."""
        rows = (await self.client.filter(self.probe(labels, **spec))).rows
        return {row.candidate.name: " ".join(f"{each.plugin}/{each.reason}" for each in row.rejections) for row in rows}

    async def reserved(self):
        """Return the names of the Runs that have a reservation."""
        listed = await self.client.list_reservations(namespace=self.namespace)
        return sorted(each.item.name for each in listed.reservations)

    async def until_reserved(self, want):
        await until(self.reserved, want)

    async def samples(self):
        async with aiohttp.ClientSession() as session, session.get(self.servers.leader.metrics_url) as response:
            families = text_string_to_metric_families(await response.text())
        return [sample for family in families for sample in family.samples]

    async def counts(self, suffixes=("_total", "_count")):
        """Return the series of kruntimes that have grown during the test, as in `{"sync_total{result=error}": 1}`.

        `suffixes` selects metrics by the end of their names: by default the counters, and the counts of the histograms.
        """
        grown = {}
        for sample in await self.samples():
            if sample.name.startswith(PREFIX) and sample.name.endswith(suffixes):
                labels = ",".join(f"{key}={value}" for key, value in sorted(sample.labels.items()))
                series = sample.name.removeprefix(PREFIX) + (f"{{{labels}}}" if labels else "")
                grown[series] = sample.value - self._baseline.get(series, 0)
        return {series: growth for series, growth in grown.items() if growth}

    async def reset_counts(self):
        self._baseline = await self.counts(("_total", "_count", "_sum"))
