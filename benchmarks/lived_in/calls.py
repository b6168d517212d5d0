"""The latency and the rate of the placement RPCs, as a caller with the SDK sees them."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, asynccontextmanager
from statistics import median, quantiles
from typing import Any, Final, NamedTuple

import grpc.aio

import berth
from benchmarks.lived_in.holds import left_to_callers, ref_of
from benchmarks.lived_in.track import PATIENCE_SECONDS, Track, started
from benchmarks.peers import schedulers
from benchmarks.support.credentials import new_credentials
from testkit.builders import Json
from testkit.cluster.processes import Cluster
from testkit.e2e.process import process
from testkit.lived_in.cluster import LivedIn
from testkit.programs.ports import free_port

PLAIN, SECURED, STANDBY = SETUPS = "plain text", "TLS and tokens", "the same, through a standby"
CALLERS: Final = 16
_HOLD_SECONDS: Final = 120
_TURN: Final = 10
"""The kinds of call take turns of this many calls for each caller, so that a slow second of the machine hits all."""

Call = Callable[[Json], Awaitable[object]]


class Timing(NamedTuple):
    """The seconds that each call of one kind took, and those of each of its turns."""

    calls: list[float]
    turns: list[float]


async def table(cluster: Cluster, world: LivedIn, setups: Sequence[str] = SETUPS) -> Iterator[str]:
    """Measure each setup with the same Pods, and return the lines of the table."""
    count = len(world.nodes) // 2
    objects, pods = left_to_callers(world, 2 * count)
    lines = ["| connection | call | median, ms | 99th percentile, ms | calls a second |", "|---|---|---|---|---|"]
    for setup in setups:
        async with _connected(cluster, world, setup) as (track, calls):
            await track.add(objects)
            await track.until_idle()
            alone = await _time(calls, pods[:count], callers=1)
            await track.until_idle()
            together = await _time(calls, pods[count:], callers=CALLERS)
        for name, timing in alone.items():
            middle, high = median(timing.calls), quantiles(timing.calls, n=100, method="inclusive")[-1]
            rate = count / sum(together[name].turns)
            lines.append(f"| {setup} | {name} | {middle * 1e3:.1f} | {high * 1e3:.1f} | {rate:,.0f} |")
    return iter(lines)


async def _time(calls: dict[str, Call], pods: Sequence[Json], *, callers: int) -> dict[str, Timing]:
    async def caller(call: Call, left: Iterator[Json], timing: Timing) -> None:
        for pod in left:
            began = time.perf_counter()
            await _with_retries(call, pod)
            timing.calls.append(time.perf_counter() - began)

    timings = {name: Timing([], []) for name in calls}
    for start in range(0, len(pods), _TURN * callers):
        for name, call in calls.items():
            left, began = iter(pods[start : start + _TURN * callers]), time.perf_counter()
            await asyncio.gather(*(caller(call, left, timings[name]) for _ in range(callers)))
            timings[name].turns.append(time.perf_counter() - began)
    return timings


async def _with_retries(call: Call, pod: Json) -> object:
    """A busy server asks its callers to come back later, and that wait counts."""
    async with asyncio.timeout(PATIENCE_SECONDS):
        while True:
            try:
                return await call(pod)
            except berth.errors.ResourceExhaustedError as error:
                if error.retry_after is None:
                    raise
                await asyncio.sleep(error.retry_after)


def _calls(client: berth.Client, channel: grpc.aio.Channel) -> dict[str, Call]:
    """Return the calls in the order in which they are made for a Pod."""
    empty: Any = channel.unary_unary("/grpc.health.v1.Health/Check")
    held = {}

    async def plan(pod: Json) -> None:
        answer = await client.plan(ref_of(pod), hold=_HOLD_SECONDS)
        assert answer.reserved.id, answer
        held[pod["metadata"]["uid"]] = answer.reserved

    return {
        "an empty gRPC call": lambda _: empty(b""),
        "Filter": lambda pod: client.filter(ref_of(pod)),
        "Score": lambda pod: client.score(ref_of(pod)),
        "Score of a manifest": lambda pod: client.score(berth.manifest(pod)),
        "Plan": plan,
        "RenewReservation": lambda pod: client.renew_reservation(held[pod["metadata"]["uid"]], hold=_HOLD_SECONDS),
        "Bind": lambda pod: client.bind(held[pod["metadata"]["uid"]]),
    }


@asynccontextmanager
async def _connected(cluster: Cluster, world: LivedIn, setup: str) -> AsyncIterator[tuple[Track, dict[str, Call]]]:
    flags, credentials = ([], None) if setup == PLAIN else _secured(cluster)
    address = f"127.0.0.1:{free_port()}"

    def leader(cluster: Cluster, config: Mapping[str, Any]) -> AbstractContextManager[Sequence[int]]:
        return schedulers.berth(cluster, config, *flags, listen=address)

    config = {"reservations": {"maxPerCaller": _TURN * CALLERS}}
    async with started(cluster, world.objects, leader, config) as track:
        with ExitStack() as stack:
            if setup == STANDBY:
                address = f"127.0.0.1:{free_port()}"
                source = f"--config={cluster.folder / 'berth.yaml'}", f"--kubeconfig={cluster.kubeconfig()}"
                standby = stack.enter_context(process(*source, f"--listen={address}", "--metrics-listen=off", *flags))
                await asyncio.to_thread(standby.until, "serving", PATIENCE_SECONDS)
            channel = (
                grpc.aio.secure_channel(address, credentials) if credentials else grpc.aio.insecure_channel(address)
            )
            async with channel, berth.Client(address, deadline=60, credentials=credentials) as client:
                yield track, _calls(client, channel)
                assert client._to_leader is None, "the calls were redirected, not forwarded"  # noqa: SLF001


def _secured(cluster: Cluster) -> tuple[list[str], grpc.ChannelCredentials]:
    """Return the server's flags for TLS, and the credentials of its caller."""
    files = new_credentials(cluster)
    return files.server_flags, berth.tls_credentials(files.ca_file, token_file=files.token_file)
