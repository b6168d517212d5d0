"""A leader on a lived-in cluster, with everything that can keep its event loop busy at once.

It starts with different Pods that cannot be placed. Then workloads, a gang and preemptors arrive, while statuses change
and every read RPC is called. It must bind what fits, answer each caller, and keep its Lease.
"""

import asyncio
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
import yaml

from benchmarks.lived_in.callers import PATIENCE_SECONDS, Callers
from benchmarks.lived_in.step_meter import Step
from benchmarks.real_cluster.live import on_api_server
from benchmarks.support.measure import Figure
from berth_server.api.ports import NotFoundError
from berth_server.kube.client.connection import MERGE_PATCH
from berth_server.placement.recovery import sweep
from testkit.builders import Json
from testkit.cluster.api import Api, admin
from testkit.cluster.processes import Cluster
from testkit.e2e.process import ANY_PORT, Process, process
from testkit.lived_in import loading
from testkit.lived_in.cluster import LivedIn

NODES, WAITING, FITTING, GANG, PREEMPTORS = 1_000, 1_000, 500, 200, 20
RENEW_DEADLINE: Final = 10.0
UPDATES_A_SECOND: Final = 25
CONFIG: Final = {"kinds": {"pod": {"mode": "schedule", "allocateDevices": True}}, "preemption": {"enabled": True}}
_ARRIVED: Final = "example.com/arrived"


def leader() -> list[Figure]:
    """Return all figures of this module; none without an API server."""
    return on_api_server(_measure)


async def _measure(cluster: Cluster) -> list[Figure]:
    world = LivedIn(NODES)
    waiting, arriving = _waiting(world), _arriving(world)
    loading.load(cluster, [*world.objects, *waiting])
    callers = Callers(_pods(waiting)[0])
    config, steps = cluster.folder / "berth.yaml", cluster.folder / "steps"
    config.write_text(yaml.safe_dump(CONFIG))
    flags = [f"--config={config}", f"--kubeconfig={cluster.kubeconfig()}", "--leader-elect=on"]
    meter = [sys.executable, "-m", "benchmarks.lived_in.step_meter", str(steps)]

    with process(*flags, f"--listen={ANY_PORT}", f"--metrics-listen={ANY_PORT}", wrapper=meter) as server:
        serving = server.until("serving", PATIENCE_SECONDS)
        server.until("leading", PATIENCE_SECONDS)
        async with admin(cluster) as api, asyncio.TaskGroup() as tasks:
            load = [
                tasks.create_task(callers.run(serving["listen"][0])),
                tasks.create_task(update_statuses(api, world)),
            ]
            await asyncio.to_thread(loading.add, cluster, arriving)
            await _until_done(api, server, callers)
            for task in load:
                task.cancel()
            bound = await _count(api, "spec.nodeName!=")

    longest = _longest_step(steps, since=datetime.fromisoformat(serving["ts"]).timestamp())
    pods, answered, requests = len(_pods(arriving)), len(callers.outcomes), len(callers.requests)
    return [
        Figure("busy leader, share of Pods bound", bound / pods, f"{bound} of {pods}"),
        Figure("busy leader, share of reads answered", answered / requests, f"{answered} of {requests}"),
        Figure("busy leader, longest step in renew deadlines", longest / RENEW_DEADLINE, f"{longest * 1e3:.0f} ms"),
    ]


def _waiting(world: LivedIn) -> list[Json]:
    """Return workloads of one Pod each. Half are too large for any Node, and half for what is free."""
    objects = []
    for number in range(WAITING):
        size = {"cpu": 70_000 + number} if number % 2 else {"cpu": 62_000 + number, "priority": "batch"}
        objects += world.workload(replicas=1, gpus=int(number % 5 == 0), **size).pending()
    return objects


def _arriving(world: LivedIn) -> list[Json]:
    """Return the workloads that must be bound, with the label _ARRIVED on their Pods."""
    # All have one priority, so that the preemptors evict none of the others.
    workload = partial(world.workload, priority="urgent")
    objects: list[Json] = []
    while len(_pods(objects)) < FITTING:
        objects += workload().pending()
    objects += workload(kind="Job", replicas=20, gpus=2).pending()
    objects += workload(kind="StatefulSet", replicas=GANG, anti_affinity="required", is_gang=True).pending()
    for number in range(PREEMPTORS):
        objects += workload(replicas=1, cpu=56_000 + number).pending()
    for pod in _pods(objects):
        pod["metadata"]["labels"][_ARRIVED] = "yes"
    return objects


def _pods(objects: Sequence[Json]) -> list[Json]:
    return [thing for thing in objects if thing["kind"] == "Pod"]


async def update_statuses(api: Api, world: LivedIn) -> None:
    """Write what kubelets and controllers would, until cancelled."""
    for thing in world.status_updates():
        path = f"{loading.collection(thing)}/{thing['metadata']['name']}/status"
        with suppress(NotFoundError):  # it was preempted
            await api.send("PATCH", path, {"status": thing["status"]}, content_type=MERGE_PATCH)
        await asyncio.sleep(1 / UPDATES_A_SECOND)


async def _until_done(api: Api, server: Process, callers: Callers) -> None:
    """Wait until the Pods are bound and the callers answered, and then for a sweep."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while time.monotonic() < deadline and server.popen.poll() is None:
        pending = await _count(api, "spec.nodeName=")
        print(f"{pending} Pods are pending; unanswered: {', '.join(callers.unanswered) or 'none'}", file=sys.stderr)
        await asyncio.sleep(sweep.PERIOD_SECONDS)
        if not pending and not callers.unanswered:
            break
    assert server.popen.poll() is None, "the leader has exited, as it does when it loses its Lease"


async def _count(api: Api, fields: str) -> int:
    listed = await api.send("GET", f"/api/v1/pods?labelSelector={_ARRIVED}&fieldSelector={fields}")
    return len(listed["items"])


def _longest_step(path: Path, *, since: float) -> float:
    """Return its CPU seconds, and print where it spent them."""
    steps = msgspec.json.Decoder(Step).decode_lines(path.read_bytes())
    longest = max((step for step in steps if step.began >= since), key=lambda step: step.seconds)
    for stack, samples in longest.stacks[:3]:
        print(f"the longest step has {samples} samples in {stack}", file=sys.stderr)
    return longest.seconds
