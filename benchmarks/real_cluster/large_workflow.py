"""`make bench NAME=workflow`: the memory of a server process that places the largest WorkflowRun that the CRD allows.

The writes of kruntimes go straight to etcd, because validating them would take most of the time. At the end, the server
writes a dump, which is replayed.
"""

import asyncio
import sys
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final
from uuid import uuid4

from benchmarks.peers import schedulers
from benchmarks.support.worlds import STAMP, Json
from berth import embedded
from berth_server.api.ports import WatchEvent
from berth_server.kinds.run.objects import Run
from testkit.chart.installed import PATIENT_LEASE
from testkit.cli import Terminal
from testkit.cluster.api import admin
from testkit.cluster.binaries import MISSING, find
from testkit.cluster.kruntimes import add_pod, beating, in_parallel, run_manifest
from testkit.cluster.observer import changes
from testkit.cluster.processes import CRDS, Cluster, running
from testkit.e2e.usage import usage_of
from testkit.kruntimes.manifests import job, workflow_run
from testkit.kruntimes.workflows import JOB_LABEL, STEP_LABEL, UID_LABEL, run_name, workspace_name
from testkit.programs.ports import free_port

JOBS: Final = 64
STEPS: Final = 128
MAX_GROWTH_MIB: Final = 50
_PODS: Final = 16
_STEPS_PER_STATUS: Final = 16
"""kruntimes' controller writes the status once for all steps that have ended since its last write."""
_NAMESPACE: Final = "default"
_NAME: Final = "nightly-build"


def main() -> None:
    """Print the figures, and exit with 1 if the server grows too much or a decision replays differently."""
    binaries = find() or sys.exit(MISSING)
    with TemporaryDirectory() as folder, running(binaries, Path(folder), CRDS) as cluster:
        is_met = asyncio.run(_measure(cluster))
    sys.exit(0 if is_met else 1)


async def _measure(cluster: Cluster) -> bool:
    address = f"127.0.0.1:{free_port()}"
    dump = cluster.folder / "dump.json"
    async with admin(cluster) as api:
        pods = [await add_pod(api, _NAMESPACE, f"p{number}", {"runs": JOBS}) for number in range(_PODS)]
        since = cluster.revision()
        # Any burst opens a connection for each bind, which costs megabytes once. That is no cost of the Workflow.
        burst = [f"task-{number}" for number in range(JOBS)]
        await in_parallel(api.create(run_manifest(_NAMESPACE, name)) for name in burst)
        with schedulers.berth(cluster, {"kinds": {}, "groups": {}}, *PATIENT_LEASE, listen=address) as (pid,):
            async with beating(api, pods), aclosing(changes(cluster, "Run", since)) as events:
                player = _Player(cluster, events)
                for name in burst:
                    await player.pod_of(name)
                before = usage_of(pid).peak_mib
                await player.play()
                after = usage_of(pid).peak_mib
                await Terminal(address)("dump", str(dump))
                with_dump = usage_of(pid).peak_mib

    print(f"{JOBS} jobs of {STEPS} steps: from {before:.0f} to {after:.0f} MiB, and {with_dump:.0f} MiB with a dump")
    replayed = Counter(row["comparison"] for row in await embedded.replay(str(dump)))
    print(f"the dump has {dump.stat().st_size / 2**20:.0f} MiB, and its decisions replay as {dict(replayed)}")
    return after - before <= MAX_GROWTH_MIB and "identical" in replayed and "different" not in replayed


class _Player:
    """Ends each step once it is assigned, and creates the next one."""

    def __init__(self, cluster: Cluster, events: AsyncIterator[WatchEvent]) -> None:
        self._cluster = cluster
        self._events = events
        self._assigned: dict[str, Json] = {}
        self._runs: dict[str, Json] = {}
        """The latest Run of each job."""
        names = [f"linux-{number}" for number in range(JOBS)]
        self._flow = _stored(workflow_run(_NAME, **dict.fromkeys(names, job(1))))
        self._jobs: Json = {name: {"phase": "Running", "steps": list(_pending_steps())} for name in names}
        self._flow["status"] = {"phase": "Running", "jobs": self._jobs}

    async def play(self) -> None:
        names = list(self._jobs)
        self._write(self._flow, *map(self._workspace, names))
        self._write(*(self._begin(name, 0) for name in names), self._flow)
        for position in range(1, STEPS):
            for first in range(0, JOBS, _STEPS_PER_STATUS):
                batch = names[first : first + _STEPS_PER_STATUS]
                ended = [await self._end(name, position - 1) for name in batch]
                self._write(*ended, *(self._begin(name, position) for name in batch), self._flow)
        for run in self._runs.values():
            await self.pod_of(run["metadata"]["name"])

    async def pod_of(self, name: str) -> Json:
        """Wait until a Run is assigned, and return those fields of its status."""
        while name not in self._assigned:
            run = (await anext(self._events)).resource
            if isinstance(run, Run) and run.status and run.status.phase == "Scheduled":
                pod = {"assignedPod": run.status.assigned_pod, "assignedPodUID": run.status.assigned_pod_uid}
                self._assigned[run.metadata.name] = pod
        return self._assigned.pop(name)

    def _workspace(self, job_name: str) -> Json:
        workspace = {"kind": "PersistentWorkspace", "metadata": {"name": workspace_name(_NAME, job_name)}}
        return self._of_job(workspace | {"spec": {"runtime": "py"}}, {JOB_LABEL: job_name})

    def _begin(self, job_name: str, position: int) -> Json:
        step = self._jobs[job_name]["steps"][position]
        step |= {"phase": "Running", "runName": run_name(_NAME, job_name, step["name"])}
        run = run_manifest(_NAMESPACE, step["runName"], workspace={"name": workspace_name(_NAME, job_name)})
        self._runs[job_name] = self._of_job(run, {JOB_LABEL: job_name, STEP_LABEL: step["name"]})
        return self._runs[job_name]

    async def _end(self, job_name: str, position: int) -> Json:
        run = self._runs[job_name]
        pod = await self.pod_of(run["metadata"]["name"])
        self._jobs[job_name]["steps"][position]["phase"] = "Succeeded"
        condition = {"status": "True", "reason": "Done", "message": "execution completed", "lastTransitionTime": STAMP}
        conditions = [{"type": each, **condition} for each in ("Scheduled", "Running", "Completed")]
        return run | {"status": pod | {"phase": "Succeeded", "message": condition["message"], "conditions": conditions}}

    def _of_job(self, thing: Json, labels: dict[str, str]) -> Json:
        uid = self._flow["metadata"]["uid"]
        owner = {"apiVersion": "kruntimes.io/v1alpha1", "kind": "WorkflowRun", "name": _NAME, "uid": uid}
        thing["metadata"] |= {"labels": labels | {UID_LABEL: uid}, "ownerReferences": [owner]}
        return _stored(thing)

    def _write(self, *things: Json) -> None:
        """Write one at a time. The objects of a transaction share a version, and a watch could resume among them."""
        for thing in things:
            key = f"kruntimes.io/{thing['kind'].lower()}s/{_NAMESPACE}/{thing['metadata']['name']}"
            self._cluster.preload([(key, thing)])


def _pending_steps() -> Iterator[Json]:
    return ({"name": f"build-and-test-{number}", "phase": "Pending"} for number in range(STEPS))


def _stored(thing: Json) -> Json:
    """Add what the API server would."""
    metadata = {"namespace": _NAMESPACE, "uid": str(uuid4()), "creationTimestamp": STAMP, "generation": 1}
    return thing | {"apiVersion": "kruntimes.io/v1alpha1", "metadata": thing["metadata"] | metadata}


if __name__ == "__main__":
    main()
