"""The lifecycle of Runs with the played kruntimes, and the status and Events that Berth writes."""

import asyncio
from datetime import datetime
from typing import Any

import pytest

from testkit.cluster.api import JSON, Api, admin, path_of
from testkit.cluster.berth import serving, until
from testkit.cluster.kruntimes import add_pod, in_parallel, run_manifest
from testkit.cluster.polling import events_of, until_told
from testkit.cluster.processes import Cluster
from testkit.kruntimes.manifests import task
from testkit.kruntimes.real_api import playing

pytestmark = pytest.mark.cluster

THEIRS = "theirs.example.com/Checked"
FOREIGN: JSON = {
    "type": THEIRS,
    "status": "True",
    "reason": "Theirs",
    "message": "not ours",
    "lastTransitionTime": "2026-01-01T00:00:00Z",
    "aNewerField": {"list": [1, 2.5, None], "big": 9007199254740993},
}


async def status_of(api: Api, namespace: str, name: str) -> JSON:
    return (await api.get("Run", namespace, name)).get("status") or {}


async def until_status(api: Api, namespace: str, name: str, **want: Any) -> JSON:
    """Wait until the status has these values, and return it."""
    async with asyncio.timeout(60):
        while True:
            status = await status_of(api, namespace, name)
            if want.items() <= status.items():
                return status
            await asyncio.sleep(0.05)


def condition(status: JSON, kind: str) -> JSON:
    found: JSON = next(each for each in status["conditions"] if each["type"] == kind)
    return found


async def test_runs_run_and_are_tried_again(shared_cluster: Cluster) -> None:
    """Finished Runs free their capacity. A failed attempt is repeated on its Pod, and a lost Pod's Run on another."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        for index in range(3):
            await add_pod(api, namespace, f"p{index}", {"runs": 2})
        retry = {"maxAttempts": 2, "backoff": "2s"}
        async with playing(api, namespace) as kruntimes, serving(shared_cluster.kubeconfig()) as berth:
            await kruntimes.create(task("sticky", "sleep infinity", retryPolicy=retry))
            first = await until_status(api, namespace, "sticky", phase="Running")
            await kruntimes.create(task("faulty", "exit 1", retryPolicy=retry))
            # Twelve Runs on the four slots that are left.
            names = [f"r{index}" for index in range(12)]
            await in_parallel(kruntimes.create(task(name, "sleep 0.2")) for name in names)
            for name in names:
                await until_status(api, namespace, name, phase="Succeeded")
            faulty = await until_status(api, namespace, "faulty", phase="Failed")

            await api.send("DELETE", path_of("Pod", namespace, first["assignedPod"]), {"gracePeriodSeconds": 0})
            await until(lambda: kruntimes.journal.interrupted, "the Pod is gone")
            await kruntimes.change("Run", "sticky", {"metadata": {"labels": {"wakes": "the-reaper"}}})
            back = await until_status(api, namespace, "sticky", attempt=2)
            ended = datetime.fromisoformat(condition(back, "Running")["lastTransitionTime"])
            last = await until_status(api, namespace, "sticky", phase="Running", attempt=2)
            await berth.quiet()
            assert berth.scheduled == len(names) + 3
        assert last["assignedPod"] != first["assignedPod"]
        assert (datetime.fromisoformat(last["startTime"]) - ended).total_seconds() >= 2.0
        starts = kruntimes.journal.starts
        assert [each.pod for each in starts if each.run == "faulty"] == [faulty["assignedPod"]] * 2
        twice = [(name, attempt) for name in ("sticky", "faulty") for attempt in (1, 2)]
        assert sorted(each[:2] for each in starts) == sorted([*twice, *((name, 1) for name in names)])
        await api.clear(namespace)


async def test_foreign_conditions_stay_as_they_are(shared_cluster: Cluster) -> None:
    """They survive a waiting message, an assignment, a cancellation and a failure, including unknown keys."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        odd: JSON = {"resources": {"requests": {"gpu": "500m"}}}
        manifests = [run_manifest(namespace, name) for name in ("waits", "cancelled")]
        for manifest in (*manifests, run_manifest(namespace, "failed", **odd)):
            name = manifest["metadata"]["name"]
            await api.create(manifest)
            await api.patch("Run", namespace, name, {"status": {"conditions": [FOREIGN]}})
        await api.patch("Run", namespace, "cancelled", {"spec": {"termination": {"mode": "Immediate"}}}, status=False)
        async with serving(shared_cluster.kubeconfig()):
            want_message = "0/0 runtime pods: NoRuntimePods; waiting for available runtime pods"
            waiting = await until_status(api, namespace, "waits", message=want_message)
            cancelled = await until_status(api, namespace, "cancelled", phase="Cancelled")
            failed = await until_status(api, namespace, "failed", phase="Failed")
            pod = await add_pod(api, namespace, "p", {"runs": 1})
            bound = await until_status(api, namespace, "waits", phase="Scheduled")
        assert waiting["phase"] == "Pending"
        assert bound["assignedPodUID"] == pod["metadata"]["uid"]
        for status in (waiting, bound, cancelled, failed):
            assert condition(status, THEIRS) == FOREIGN
        assert [each["type"] for each in bound["conditions"]] == [THEIRS, "Scheduled"]
        assert condition(bound, "Scheduled")["reason"] == "Assigned"
        for status, reason in ((cancelled, "Cancelled"), (failed, "InvalidResources")):
            assert [condition(status, kind)["status"] for kind in ("Running", "Completed")] == ["False", "False"]
            assert condition(status, "Completed")["reason"] == reason
            assert status["completionTime"]
        assert "spec.resources.requests" in failed["message"]
        await api.clear(namespace)


async def test_events_tell_what_happened(shared_cluster: Cluster) -> None:
    """A wait and a bind each make an Event. A repeated failure creates no second Event."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        run = await api.create(run_manifest(namespace, "a"))
        async with serving(shared_cluster.kubeconfig()) as berth:
            await until(lambda: berth.metric("berth_events_total", result="sent") == 1, "the wait is told")
            await add_pod(api, namespace, "drained", {"runs": 0})
            tries = "kruntimes_scheduler_sync_total"
            await until(lambda: berth.metric(tries, result="no_pods") >= 2, "it was tried again")
            pod = await add_pod(api, namespace, "p", {"runs": 1})
            told = await until_told(api, namespace, "a", "Scheduled")
            assert berth.metric("berth_events_total", result="failed") == 0
        waited, bound = told["a", "FailedScheduling"], told["a", "Scheduled"]
        assert (waited["type"], waited["action"]) == ("Warning", "Scheduling")
        assert waited["note"] == "0/0 runtime pods: NoRuntimePods"
        assert (bound["type"], bound["action"], bound["note"]) == ("Normal", "Binding", "assigned to p")
        assert bound["regarding"]["uid"] == run["metadata"]["uid"]
        assert bound["related"]["uid"] == pod["metadata"]["uid"]
        await api.clear(namespace)


async def test_events_can_be_switched_off(shared_cluster: Cluster) -> None:
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        await api.create(run_manifest(namespace, "a"))
        async with serving(shared_cluster.kubeconfig(), events=False) as berth:
            await add_pod(api, namespace, "p", {"runs": 1})
            await until(lambda: berth.scheduled == 1, "the Run is placed")
            await berth.quiet()
        assert await events_of(api, namespace) == []
        await api.clear(namespace)
