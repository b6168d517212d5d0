"""Two replicas, two separate drivers and a caller of each SDK, as processes whose every link can go silent.

Each link is a `TcpProxy`. `cut` makes it drop everything without a reset, as a dead Node or a firewall does.
"""

import asyncio
import json
import subprocess
import sys
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from itertools import chain, cycle
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from berth_server.auth import rights
from berth_server.objects.item import PLACED_BY
from testkit.cluster.berth import PATIENCE, until
from testkit.cluster.binaries import Binaries
from testkit.cluster.identities import add_account, token_of
from testkit.cluster.observer import JSON_STORAGE
from testkit.cluster.processes import CRDS, Cluster, running
from testkit.cluster.tcp_proxy import TcpProxy, running_proxy
from testkit.cluster.tenant import SCHEDULER, Tenant, tenant_on
from testkit.e2e.process import Process, process
from testkit.node import steady_caller
from testkit.node.steady_callers import Experience
from testkit.programs.ports import free_port
from testkit.rpc.tls import TlsFolder

LEADER: Final = 0
STANDBY: Final = 1
"""The numbers of the replicas, by their roles at the start."""
PYTHON_CALLER: Final = (sys.executable, steady_caller.__file__)
RUNS_A_SECOND: Final = 5
_SLOTS: Final = {"Run": [2] * 5, "Pod": [10]}
"""The backlog of a pause fills every Runtime Pod, so that an assignment too many would show."""
_RIGHTS: Final = (rights.READ, rights.RESERVE, rights.BIND, rights.QUEUE, rights.ITEMS, rights.CANDIDATES)


@dataclass(frozen=True)
class LinkedReplica:
    """`from_peer` carries what the other replica forwards."""

    process: Process
    port: int
    to_api_server: TcpProxy
    from_peer: TcpProxy


@dataclass(frozen=True)
class Service:
    """One client's way to the replicas. `links` has one link for each replica."""

    address: str
    links: list[TcpProxy]


@dataclass(frozen=True)
class SteadyCaller:
    """A program that holds a place and asks Score ten times a second; see `testkit.node.steady_caller`."""

    popen: subprocess.Popen
    log: Path
    service: Service

    def lines(self) -> list[str]:
        return self.log.read_text().split("\n")[:-1]

    def experience(self) -> Experience:
        return Experience.from_log(self.lines())


class Site:
    """All processes of one test, which `stack` ends."""

    def __init__(self, cluster: Cluster, tenant: Tenant, folder: Path, stack: AsyncExitStack) -> None:
        self.tenant = tenant
        self.replicas: list[LinkedReplica] = []
        self.drivers: list[Service] = []
        self.callers: dict[str, SteadyCaller] = {}
        self.ca_file = str(folder / "server-ca.crt")
        self.token_file = str(folder / "token")
        self._cluster = cluster
        self._folder = folder
        self._stack = stack

    async def start_replicas(self, *flags: str) -> None:
        """Start the leader and then the standby, with TLS and tokens."""
        files = TlsFolder(self._folder)
        files.write()
        files.servers.cert_pem.write_to_path(self.ca_file)
        account = await add_account(self.tenant.api, self.tenant.namespace, "caller", _RIGHTS)
        files.put("token", (await token_of(self.tenant.api, account, "berth")).encode())
        files.put(
            "berth.yaml", json.dumps({"kinds": {"pod": {"mode": "schedule", "schedulerNames": [SCHEDULER]}}}).encode()
        )

        for message in ("leading", "another replica leads"):
            replica = await self._start_replica(flags)
            await asyncio.to_thread(replica.process.until, message)
            self.replicas.append(replica)

    async def _start_replica(self, flags: tuple[str, ...]) -> LinkedReplica:
        port = free_port()
        to_api_server = await self._link_to(urlsplit(self._cluster.url).port)
        from_peer = await self._link_to(port)
        settings = {
            "--kubeconfig": self._cluster.kubeconfig(server=f"https://127.0.0.1:{to_api_server.port}"),
            "--config": self._folder / "berth.yaml",
            "--listen": f"127.0.0.1:{port}",
            "--advertise": f"127.0.0.1:{from_peer.port}",
            "--tls-cert-file": self._folder / "tls.crt",
            "--tls-key-file": self._folder / "tls.key",
            "--lease-namespace": self.tenant.namespace,
            "--metrics-listen": "off",
            "--driver": "off",
        }
        started = self._stack.enter_context(process(*map(str, chain(*settings.items())), *flags))
        return LinkedReplica(started, port, to_api_server, from_peer)

    async def start_driver(self, first_replica: int) -> None:
        service = await self.new_service(first_replica)
        flags = ("--target", service.address, "--tls-ca-file", self.ca_file, "--token-file", self.token_file)
        driver = self._stack.enter_context(process(*flags, verb="drive"))
        await asyncio.to_thread(driver.until, "driving")
        self.drivers.append(service)

    async def start_caller(self, name: str, program: tuple[str, ...], first_replica: int) -> None:
        """Return once the caller has its place and an answer."""
        namespace = self.tenant.namespace
        metadata = {"namespace": namespace, "name": name, "labels": {PLACED_BY: "caller"}}
        spec = {"schedulerName": SCHEDULER, "containers": [{"name": "main", "image": "main:1"}]}
        pod = await self.tenant.api.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})

        service = await self.new_service(first_replica)
        held = {"namespace": namespace, "pod": name, "uid": pod["metadata"]["uid"]}
        files = {"ca_file": self.ca_file, "token_file": self.token_file}
        argument = json.dumps(held | files | {"target": service.address, "policy": "pick_first"})
        log = self._folder / f"{name}.log"
        with log.open("w") as output:
            popen = subprocess.Popen([*program, argument], cwd=self._folder, stdout=output, stderr=output)  # noqa: ASYNC220
        self._stack.callback(popen.wait)
        self._stack.callback(popen.kill)

        caller = SteadyCaller(popen, log, service)
        await until(lambda: bool(caller.lines()), f"the caller {name} has an answer")
        assert caller.experience().answers, caller.lines()
        self.callers[name] = caller

    async def new_service(self, first_replica: int) -> Service:
        """Give the first two connections to one replica, and then alternate. So a client's first retry is unlucky."""
        links = [await self._link_to(replica.port) for replica in self.replicas]
        choices = chain([first_replica], cycle([first_replica, 1 - first_replica]))
        door = await self._stack.enter_async_context(running_proxy(TcpProxy(lambda: links[next(choices)].port)))
        return Service(f"127.0.0.1:{door.port}", links)

    async def _link_to(self, port: int) -> TcpProxy:
        return await self._stack.enter_async_context(running_proxy(TcpProxy(lambda: port)))

    async def watch_placement(self, seconds: float) -> float:
        """Return the longest time in the next `seconds` in which no Run was assigned."""
        last_assigned_at = time.monotonic()
        end = last_assigned_at + seconds
        longest_pause = 0.0
        while last_assigned_at < end:
            assigned_at = await self.tenant.next_bind("Run")
            longest_pause = max(longest_pause, assigned_at - last_assigned_at)
            last_assigned_at = assigned_at
        return longest_pause

    async def bind_held_places(self) -> dict[str, str]:
        """Tell the callers to bind their Pods and exit. Return the last line of each."""
        (self._folder / "stop").touch()
        for caller in self.callers.values():
            await asyncio.to_thread(caller.popen.wait, PATIENCE)
        return {name: caller.lines()[-1] for name, caller in self.callers.items()}


@asynccontextmanager
async def site_on(binaries: Binaries, folder: Path, *flags: str) -> AsyncIterator[Site]:
    """Start an API server and two replicas with these flags. No Runs arrive yet."""
    with running(binaries, folder, CRDS, flags=JSON_STORAGE) as cluster:
        async with tenant_on(cluster, _SLOTS) as tenant, AsyncExitStack() as stack:
            own_folder = folder / "site"
            own_folder.mkdir()
            site = Site(cluster, tenant, own_folder, stack)
            await site.start_replicas(*flags)
            yield site
