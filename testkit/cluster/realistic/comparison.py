"""Compares Berth with kube-scheduler on the Pods of realistic worlds.

The Pods are released one at a time. Berth evaluates a Pod on a fresh list of the cluster. Then its gate is removed, and
kube-scheduler really schedules it, so the next Pod meets the volumes and devices that kube-scheduler handed out.
"""

import asyncio
from collections import Counter
from random import Random
from typing import Final

from berth_server.api.results import Diagnosis
from testkit.cluster.api import JSON
from testkit.cluster.kube_scheduler import Extender
from testkit.cluster.realistic.objects import Objects, eventually
from testkit.cluster.realistic.storage import provisioned
from testkit.cluster.realistic.worlds import realistic
from testkit.oracle.pods.rules import Verdict
from testkit.property.pod_service import PodService

_CLAIMS: Final = ("PersistentVolume", "PersistentVolumeClaim", "ResourceClaim")
_SELECTED: Final = "volume.kubernetes.io/selected-node"
_CATCH_UP_SECONDS: Final = 1.0


class Comparison:
    """Runs worlds on one API server, beside kube-controller-manager and kube-scheduler."""

    def __init__(self, objects: Objects, extender: Extender) -> None:
        self._objects = objects
        self._extender = extender
        self.seen: Counter[str] = Counter()
        """Counts the Pods by outcome and by the kind of their owner, and Berth's reasons for rejecting Nodes."""
        self.caveats: Counter[str] = Counter()
        """Counts the Pods by Berth's caveats."""
        self.unconfirmed: list[str] = []
        """The differences that did not come back in a second run."""

    async def check(self, seed: int) -> list[str]:
        """Run a world and return the differences.

        kube-scheduler's watches may lag, so a world with a difference is run again, with a pause before each Pod.
        """
        if not (first := await self._run(seed, f"w{seed}", 0.0)):
            return []
        second = await self._run(seed, f"w{seed}-again", _CATCH_UP_SECONDS)
        self.unconfirmed += [] if second else first
        return second

    async def _run(self, seed: int, name: str, pause: float) -> list[str]:
        rng, objects, service = Random(seed), self._objects, PodService()
        plan = realistic(rng, name)
        pods = await objects.make(plan)
        rng.shuffle(pods)
        if len(pods) > 2 and rng.random() < 0.3:
            nominated = {"nominatedNodeName": rng.choice(plan.nodes)["metadata"]["name"]}
            await objects.patch(pods.pop(), {"status": nominated}, "/status")
        changing = tuple(kind for kind in ("Pod", *_CLAIMS) if kind in service.kinds)
        fixed = await objects.listed(*(service.kinds & objects.served.keys() - {*changing}))
        different = []
        for pod in pods:
            await asyncio.sleep(pause)
            current = await objects.listed(*changing)
            service.translate([*fixed, *current])
            where = pod["metadata"]["namespace"], pod["metadata"]["name"]
            ours, diagnosis = await service.evaluate(*where)
            feasible, node, message = await self._schedule(pod)
            self.seen.update((pod["metadata"]["ownerReferences"][0]["kind"], "bound" if node else "unschedulable"))
            self.caveats.update(diagnosis.caveats)
            # kube-scheduler runs without preemption here, so that caveat excuses no difference.
            if caveats := {each.partition(" ")[0] for each in diagnosis.caveats} - {"DefaultPreemption"}:
                found = f"Berth has the caveats {sorted(caveats)}."
            else:
                found = self._compare(ours, diagnosis, feasible, node, service.decide(*where))
            if found:
                different.append(f"world {seed}, Pod {'/'.join(where)}: {found} {message}")
            if node and rng.random() < 0.1:
                await objects.delete(pod, {"gracePeriodSeconds": 3600})
        await objects.clear(plan)
        return different

    def _compare(self, ours: Verdict, diagnosis: Diagnosis, feasible: set[str], node: str, chosen: str) -> str:
        self.seen["compared"] += 1
        self.seen.update(each.reason for each in diagnosis.reasons)
        if feasible != ours.feasible:
            reasons = {name: each.reason for name, each in ours.rejections.items() if name in feasible}
            return f"kube-scheduler finds {sorted(feasible)} feasible, Berth {sorted(ours.feasible)} {reasons}."
        if node and not {node, chosen} <= ours.best:
            return f"kube-scheduler chose {node} and Berth {chosen}; the best are {sorted(ours.best)}: {ours.scores}."
        return ""

    async def _schedule(self, pod: JSON) -> tuple[set[str], str, str]:
        """Release a Pod. Return kube-scheduler's feasible Nodes, and its choice or its message."""
        objects, key = self._objects, (pod["metadata"]["namespace"], pod["metadata"]["name"])
        self._extender.turn = key

        async def outcome() -> tuple[str, str] | None:
            now = await objects.get(pod)
            if node := now["spec"].get("nodeName"):
                return node, ""
            if "nominatedNodeName" in now["status"]:
                await self._provision()
            return next((("", each["message"]) for each in now["status"]["conditions"] if _has_failed(each)), None)

        await objects.patch(pod, {"spec": {"schedulingGates": None}})
        node, message = await eventually(f"kube-scheduler's verdict on {key}", outcome)
        self._extender.turn = ("", "")
        return self._extender.feasible.pop(key, set()), node, message

    async def _provision(self) -> None:
        """Act as the CSI provisioner of every class."""
        found = await self._objects.listed("PersistentVolumeClaim", "PersistentVolume", "Node")
        named = {(each["kind"], each["metadata"]["name"]): each for each in found}
        for claim in found:
            if node := named.get(("Node", claim["metadata"].get("annotations", {}).get(_SELECTED))):
                volume = provisioned(claim, node)
                is_new = ("PersistentVolume", volume["metadata"]["name"]) not in named
                if is_new and "deletionTimestamp" not in claim["metadata"]:
                    await self._objects.create(volume)


def _has_failed(condition: JSON) -> bool:
    return condition["type"] == "PodScheduled" and condition.get("reason") in ("Unschedulable", "SchedulerError")
