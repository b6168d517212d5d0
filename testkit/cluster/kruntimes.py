"""Runs and Runtime Pods on a real API server, for tests that make each move of kruntimes themselves.

The statuses are those of `testkit.kruntimes`, which plays the whole of it.
"""

import asyncio
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from typing import Any

import yaml

from berth_server.api.ports import ConflictError, NotFoundError
from berth_server.objects.timestamps import format_time
from testkit.cluster.api import JSON, Api, path_of
from testkit.cluster.processes import CRDS
from testkit.kruntimes import statuses
from testkit.kruntimes.runtimed import HEARTBEAT_SECONDS

GENERATIONS = ("cad3923", "0.0.5")


def crds_of(generation: str) -> list[JSON]:
    """Return the test kit's CRDs, with only the fields that one of GENERATIONS has."""
    crds = [yaml.safe_load((CRDS / name).read_text()) for name in ("runs.yaml", "persistentworkspaces.yaml")]
    run, workspace = (crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] for crd in crds)
    spec = run["spec"]["properties"]
    status = run["status"]["properties"]
    if generation == GENERATIONS[0]:
        del spec["termination"], spec["mode"]["properties"]["session"], status["mode"]
        del workspace["status"]["properties"]["boundPodUID"]
        status["phase"]["enum"].remove("Finalizing")
        spec["cancelRequested"] = {"type": "boolean"}
        rules = run["spec"]["x-kubernetes-validations"]
        rules[:] = [rule for rule in rules if not re.search("session|termination", rule["rule"])]
    return crds


def now() -> str:
    """Return the current time as a Kubernetes timestamp."""
    return format_time(datetime.now(UTC))


def run_manifest(namespace: str, name: str, *, labels: Mapping[str, str] | None = None, **spec: Any) -> JSON:
    """Return a Run of runtime py."""
    metadata = {"namespace": namespace, "name": name, "labels": dict(labels or {})}
    return {
        "apiVersion": "kruntimes.io/v1alpha1",
        "kind": "Run",
        "metadata": metadata,
        "spec": {"runtime": "py", "mode": {"task": {}}, **spec},
    }


def alive(stamp: str | None = None) -> JSON:
    """Return the status of a ready Runtime Pod whose last heartbeat is `stamp`, by default now."""
    stamp = stamp or now()
    conditions = [
        {"type": "Ready", "status": "True"},
        {"type": "kruntimes.io/RuntimedReady", "status": "True", "lastProbeTime": stamp},
    ]
    return {"phase": "Running", "conditions": conditions}


async def add_pod(api: Api, namespace: str, name: str, capacity: Mapping[str, int], node: str = "") -> JSON:
    """Create a Runtime Pod of runtime py that is up."""
    annotations = {f"kruntimes.io/capacity.{resource}": str(units) for resource, units in capacity.items()}
    metadata = {"namespace": namespace, "name": name, "labels": {"runtime": "py"}, "annotations": annotations}
    spec: JSON = {"containers": [{"name": "runtimed", "image": "runtimed"}]}
    if node:
        spec |= {"nodeName": node, "terminationGracePeriodSeconds": 0}  # no kubelet would end it
    await api.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    return await api.patch("Pod", namespace, name, {"status": alive()})


async def in_parallel(work: Iterable[Awaitable[Any]], at_once: int = 32) -> list[Any]:
    """Await all of `work`, at most `at_once` at a time. The first failure cancels the rest.

    Pass a generator: each coroutine is then created when its turn comes, so a cancellation leaves none unawaited.
    """
    numbered = enumerate(work)
    results: dict[int, Any] = {}

    async def take_turns() -> None:
        for number, each in numbered:
            results[number] = await each

    workers = [asyncio.create_task(take_turns()) for _ in range(at_once)]
    try:
        await asyncio.gather(*workers)
    finally:
        for worker in workers:
            worker.cancel()
        await asyncio.wait(workers)
    return [results[number] for number in sorted(results)]


async def _report_alive(api: Api, namespace: str, name: str) -> None:
    await api.patch("Pod", namespace, name, {"status": alive()})


@asynccontextmanager
async def beating(
    api: Api, pods: Iterable[JSON], heartbeat: Callable[[Api, str, str], Awaitable[None]] = _report_alive
) -> AsyncIterator[None]:
    """Send heartbeats for these Pods, spread evenly over the period. Deleted Pods get none."""
    names = [(pod["metadata"]["namespace"], pod["metadata"]["name"]) for pod in pods]

    async def beat(namespace: str, name: str, offset: float) -> None:
        await asyncio.sleep(offset)
        while True:
            # The API server may be down. The next heartbeat is sent anyway.
            with suppress(Exception):
                await heartbeat(api, namespace, name)
            await asyncio.sleep(HEARTBEAT_SECONDS)

    tasks = [
        asyncio.create_task(beat(*name, HEARTBEAT_SECONDS * index / len(names))) for index, name in enumerate(names)
    ]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def claim(api: Api, run: JSON) -> JSON | None:
    """Start a Run that is Scheduled, as the runtimed of its Pod does."""
    return await _write_status(api, run, statuses.claimed(run, time.time()))


async def succeed(api: Api, run: JSON) -> JSON | None:
    """Mark a Run as Succeeded."""
    return await _write_status(api, run, statuses.ended(run, time.time(), "Succeeded"))


async def reap(api: Api, run: JSON) -> JSON | None:
    """Return a Run to Pending, as the reaper does if its Pod is gone and it has attempts left."""
    return await _write_status(api, run, statuses.sent_back(run, time.time(), "PodGone"))


async def _write_status(api: Api, run: JSON, status: JSON) -> JSON | None:
    """Write at the version that was read. Return None if the Run has since changed or been deleted."""
    path = path_of("Run", run["metadata"]["namespace"], run["metadata"]["name"])
    try:
        return await api.send("PUT", f"{path}/status", run | {"status": status})
    except (ConflictError, NotFoundError):
        return None
