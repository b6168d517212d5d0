"""Runs replicas of berth-server as processes, each behind its own proxy.

The proxy sees every request, so tests can check on the wire that an old leader has stopped writing.
"""

import asyncio
import json
import queue
import signal
import sys
import time
import urllib.request
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from email.utils import parsedate_to_datetime
from math import inf
from typing import Self

from prometheus_client.parser import text_string_to_metric_families

from berth_server.kube.client.connection import WRITE_CONNECT_SECONDS
from berth_server.kube.client.sessions import UNACKNOWLEDGED_SECONDS
from berth_server.objects.lease_timing import Timing
from testkit.cluster.berth import until
from testkit.cluster.processes import Cluster
from testkit.cluster.proxy import Exchange, Fault, Proxy, Request, passing, pooling, proxying
from testkit.e2e.process import Process
from testkit.programs.ports import free_port

_TIMING = Timing()
CLOSED_SECONDS = _TIMING.margin + _TIMING.write - WRITE_CONNECT_SECONDS - UNACKNOWLEDGED_SECONDS
"""No write may arrive in this last part of a Lease: the fence, less the transit time that the election allows."""


def is_write(request: Request) -> bool:
    """Whether only the leader may send this request. An access review is a POST, but stores nothing."""
    is_review = request.target.endswith("/selfsubjectaccessreviews")
    return request.method != "GET" and not is_of_lease(request) and not is_review


def is_of_lease(request: Request) -> bool:
    return "/leases" in request.target


@dataclass(eq=False)
class Replica:
    """One replica. `writes`: the arrival time at the proxy, and the method and target, of each write.

    `lease_fault`: the fault for its Lease requests. `expires`: when its last forwarded renewal ends. `renewals`: the
    number accepted. `late`: the number of writes that arrived after its fence time.
    """

    process: Process
    proxy: Proxy
    stack: AsyncExitStack
    metrics_url: str
    forward: Fault
    writes: list[tuple[float, str]] = field(default_factory=list)
    lease_fault: Fault = passing
    expires: float = -inf
    renewals: int = 0
    late: int = 0

    async def until_serving(self) -> None:
        """Wait until it serves; then `process.listen` has its addresses."""
        await asyncio.to_thread(self.process.until_serving)

    async def until(self, message: str) -> float:
        """Wait until the replica logs this message, and return the time at which it was seen."""
        await asyncio.to_thread(self.process.until, message)
        return time.monotonic()

    async def exit_code(self) -> int:
        """Wait until the process exits."""
        return await asyncio.to_thread(self.process.exit_code)

    async def leads_on(self) -> bool:
        """Wait until the leader has either exited or kept its Lease, and return whether it kept it."""
        # A leader that gives up may still write twice: a renewal in flight, and the release of the Lease.
        enough, popen = self.renewals + 3, self.process.popen
        await until(lambda: popen.poll() is not None or self.renewals >= enough, "the leader renews or ends")
        return popen.poll() is None

    def take_late(self) -> int:
        """Return and reset the count of late writes."""
        late, self.late = self.late, 0
        return late

    def last_words(self) -> str:
        """Return its exit code, and the tail of its stdout and stderr."""
        with suppress(queue.Empty):
            while self.process.line(0.1) is not None:
                pass
        code = f"exit code: {self.process.popen.poll()}"
        return "\n".join([code, *self.process.said[-5:], self.process.stderr()[-2000:]])

    async def close(self) -> None:
        """Kill the process, even if it is stopped, and close its proxy."""
        with suppress(ProcessLookupError):
            self.process.signal(signal.SIGCONT)
        await asyncio.to_thread(self.process.close)
        await self.stack.aclose()

    async def carry_write(self, exchange: Exchange) -> None:
        """Record a write, and forward it."""
        self.writes.append((time.monotonic(), f"{exchange.request.method} {exchange.request.target}"))
        self.late += time.monotonic() > self.expires - CLOSED_SECONDS
        await self.forward(exchange)

    async def carry_lease(self, exchange: Exchange) -> None:
        """Apply `lease_fault` to a Lease request, and record renewals."""
        before = self.expires
        if exchange.request.method != "GET" and self.lease_fault is passing:
            stated = json.loads(exchange.request.body)["spec"]["leaseDurationSeconds"]
            self.expires = time.monotonic() + max(stated, _TIMING.lease)
        await self.lease_fault(exchange)
        self.renewals += exchange.request.method != "GET" and exchange.code == 200
        if exchange.code == 409:
            self.expires = before

    def skew(self) -> float:
        """Return how many seconds its wall clock is ahead."""
        with urllib.request.urlopen(self.metrics_url, timeout=30) as answer:
            answer.read()
        return parsedate_to_datetime(str(answer.headers["Date"])).timestamp() - time.time()

    def metric(self, name: str) -> float:
        """Scrape a series without labels."""
        with urllib.request.urlopen(self.metrics_url, timeout=30) as answer:
            families = text_string_to_metric_families(answer.read().decode())
        return next(sample.value for family in families for sample in family.samples if sample.name == name)


async def start(cluster: Cluster, *flags: str, user: str = "admin") -> Replica:
    """Start a replica without waiting for it. See `skewed` for its wall clock."""
    stack = AsyncExitStack()
    forward = await stack.enter_async_context(pooling())
    proxy = await stack.enter_async_context(proxying(cluster))
    # No other test uses this address, so the port stays free while the process starts.
    metrics = f"127.0.0.2:{free_port()}"
    process = Process(
        *("--cluster", "kubernetes", "--kubeconfig", str(cluster.kubeconfig(user, server=proxy.url))),
        *("--log-format", "json", "--listen", "127.0.0.1:0", "--metrics-listen", metrics, "--events", "off", *flags),
        wrapper=(sys.executable, "-m", "testkit.cluster.skewed"),
    )
    replica = Replica(process, proxy, stack, f"http://{metrics}/metrics", forward)
    proxy.always(is_write, replica.carry_write)
    proxy.always(is_of_lease, replica.carry_lease)
    return replica


class Pair:
    """Two replicas, of which one leads."""

    def __init__(self, cluster: Cluster, *flags: str) -> None:
        self._cluster = cluster
        self._flags = flags
        self.leader: Replica
        self.follower: Replica

    async def __aenter__(self) -> Self:
        self.leader = await start(self._cluster, *self._flags)
        await self.leader.until_serving()
        await self.leader.until("leading")
        self.follower = await start(self._cluster, *self._flags)
        await self.follower.until_serving()
        await self.follower.until("another replica leads")
        return self

    async def __aexit__(self, *_: object) -> None:
        await asyncio.gather(self.leader.close(), self.follower.close())

    async def follower_leads(self) -> float:
        """Wait until the follower becomes the leader, and return the time."""
        return await self.follower.until("leading")

    async def replace(self) -> None:
        """Close the old leader, treat the follower as the leader, and start a new follower."""
        await self.leader.close()
        self.leader, self.follower = self.follower, await start(self._cluster, *self._flags)
        await self.follower.until_serving()
        await self.follower.until("another replica leads")
