"""Lets the real controllers, the Eviction API and kube-scheduler carry out the upgrades and drains of many worlds.

A world is stuck if it is not done when everything has come to rest. Rest is not measured in seconds alone: a canary
release must roll out several times, through the same queues, while no Pod of any world changes.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from random import Random
from typing import Final

from berth_server.api.ports import KubeError, NotFoundError
from testkit.cluster.api import Api, admin
from testkit.cluster.binaries import Binaries
from testkit.cluster.controllers import WORKLOADS, controlling
from testkit.cluster.forecasts.worlds import BROKEN, JSON, SHARED, WORLD, ZONE, App, World
from testkit.cluster.gates import admission_flags
from testkit.cluster.kruntimes import in_parallel
from testkit.cluster.kube_scheduler import scheduling
from testkit.cluster.kubelet import Exit, Kubelet, fake_kubelet
from testkit.cluster.processes import Cluster, running
from testkit.cluster.realistic.objects import Objects, eventually

_CONTROLLERS: Final = ("disruption", "resourcequota", "persistentvolume-binder", "persistentvolume-attach-detach")
_APPS: Final = ("Deployment", "StatefulSet", "DaemonSet")
_RECORDED: Final = (
    *(*_APPS, "ReplicaSet", "Pod", "Node", "Namespace", "PriorityClass", "ResourceQuota", "PodDisruptionBudget"),
    *("PersistentVolume", "PersistentVolumeClaim", "CSIDriver"),
)
_CANARY: Final = "canary"
_ROUND_SECONDS: Final = 1.5
_QUIET_ROUNDS: Final = 4
"""Together they outlast every timer that the programs are started with."""
_MOST_LIVES: Final = 6
_UNREADY: Final = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}


@dataclass
class Case:
    """A world, its objects before and after the change, and the real outcome."""

    world: World
    before: list[JSON]
    after: list[JSON]
    completes: bool


async def judge(binaries: Binaries, folder: Path, worlds: Sequence[World]) -> list[Case]:
    """Play the worlds side by side on a new API server."""
    async with court(binaries, folder) as opened:
        return await opened.play(worlds)


@asynccontextmanager
async def court(binaries: Binaries, folder: Path) -> AsyncIterator["Court"]:
    """Start an API server, the controllers, kube-scheduler and a fake kubelet."""
    flags = (
        "--resource-quota-sync-period=3s",
        "--pvclaimbinder-sync-period=3s",
        f"--flex-volume-plugin-dir={folder}/flex",
    )
    # The network namespace of this judge has no default route from which the API server could take its address.
    api_flags = (*admission_flags(), "--advertise-address=127.0.0.1")
    with (
        running(binaries, folder, folder / "none", flags=api_flags) as cluster,
        controlling(cluster, *WORKLOADS, *_CONTROLLERS, flags=flags),
        scheduling(binaries.scheduler, cluster, folder, profiles=[], podMaxBackoffSeconds=1),
    ):
        kubelets = fake_kubelet(
            cluster, stop_seconds=_stop_seconds, exit_of=_exit_of, gets_ready=_gets_ready, attaches=True
        )
        async with admin(cluster) as api, kubelets as kubelet:
            yield Court(cluster, api, kubelet)


class Court:
    """A cluster that many worlds share, and that knows when it has come to rest."""

    def __init__(self, cluster: Cluster, api: Api, kubelet: Kubelet) -> None:
        self.cluster = cluster
        self._api = api
        self._kubelet = kubelet
        self.objects = Objects(api)
        self._rounds = count()
        self._uids: dict[tuple[str, str], set[str]] = {}
        self._to_evict: set[str] = set()

    async def set_up(self, worlds: Sequence[World]) -> None:
        await self.objects.discover()
        for thing in SHARED:
            await self.objects.create(thing)
        await in_parallel(map(self._install, [World(_CANARY, {_CANARY: 8}, []), *worlds]), at_once=4)

    async def play(self, worlds: Sequence[World]) -> list[Case]:
        await self.set_up(worlds)
        await self.rest(quiet_rounds=1)  # any state will do as a history
        await in_parallel((self._apply(world.later) for world in worlds), at_once=4)
        await self.rest(quiet_rounds=1)
        for world, things in zip(worlds, await self._snapshots(worlds), strict=True):
            await self._trouble(world, _of_kind(things, "Pod"))
        await self.rest()
        before = await self._snapshots(worlds)
        for node in (node for world in worlds for node in world.drained):
            await self._cordon(node)
        await self._roll_canary()  # so that kube-scheduler has seen the cordons
        for world, things in zip(worlds, before, strict=True):
            self._to_evict.update(pod["metadata"]["uid"] for pod in _on_drained(world, things))
            await self._apply(world.release)
        await self.rest(quiet_rounds=2)
        await self._expire(await self.objects.listed("Pod"))
        await self.rest()
        states = zip(worlds, before, await self._snapshots(worlds), strict=True)
        return [Case(*state, self._completes(*state)) for state in states]

    async def _install(self, world: World) -> None:
        await self.objects.create(
            {"kind": "Namespace", "metadata": {"name": world.name, "labels": {WORLD: world.name}}}
        )
        for index, (node, cpu) in enumerate(world.nodes.items()):
            await self._kubelet.add_node(node, {"cpu": str(cpu)}, labels={WORLD: world.name, ZONE: f"z{index % 2}"})
        for thing in world.installed:
            await self.objects.create(thing)

    async def _apply(self, manifests: Iterable[JSON]) -> None:
        for manifest in manifests:
            try:
                await self.objects.replace(manifest, "/spec", manifest["spec"])
            except NotFoundError:
                await self.objects.create(manifest)

    async def _trouble(self, world: World, pods: list[JSON]) -> None:
        random, started = Random(str(world)), [pod for pod in pods if _is_ready(pod)]
        for trouble in world.troubles if started else ():
            pod, node = random.choice(started), random.choice(list(world.nodes))
            with suppress(KubeError):  # the Pod has gone meanwhile, or a quota refuses the resize
                if trouble == "unready":
                    await self.objects.patch(pod, _UNREADY, "/status")
                elif trouble == "resized":
                    cpu = random.choice(("100m", "900m"))
                    await self.objects.replace(pod, "/spec/containers/0/resources/requests/cpu", cpu, "/resize")
                elif trouble == "cordoned":
                    await self._cordon(node)
                else:
                    await self._kill(world, node, expires=trouble == "long-dead")

    async def _cordon(self, name: str) -> None:
        await self.objects.patch({"kind": "Node", "metadata": {"name": name}}, {"spec": {"unschedulable": True}})

    async def _kill(self, world: World, name: str, *, expires: bool) -> None:
        """Do what the node lifecycle controller does once a kubelet is silent."""
        self._kubelet.dead.add(name)
        node = {"kind": "Node", "metadata": {"name": name}}
        taints = [{"key": "node.kubernetes.io/unreachable", "effect": effect} for effect in ("NoSchedule", "NoExecute")]
        await self.objects.patch(node, {"spec": {"taints": taints}})
        await self.objects.patch(node, {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}, "/status")
        found = await self._api.send("GET", f"/api/v1/namespaces/{world.name}/pods")
        pods = [pod | {"kind": "Pod"} for pod in found["items"] if _node(pod) == name]
        for pod in pods:
            await self.objects.patch(pod, _UNREADY, "/status")
        await self._expire(pods if expires else [])

    async def _expire(self, pods: list[JSON]) -> None:
        """Skip the five minutes for which a Pod tolerates a dead Node."""
        for pod in pods:
            is_limited = any("tolerationSeconds" in toleration for toleration in pod["spec"]["tolerations"])
            if is_limited and _node(pod) in self._kubelet.dead:
                await self.objects.delete(pod, {})

    async def rest(self, quiet_rounds: int = _QUIET_ROUNDS) -> None:
        last, quiet = None, 0
        while quiet < quiet_rounds:
            await asyncio.gather(self._roll_canary(), asyncio.sleep(_ROUND_SECONDS))
            things = await self.objects.listed("Pod", "VolumeAttachment")
            restless = {_CANARY, *self._looping(_of_kind(things, "Pod"))}
            now = [_progress(thing) for thing in things if thing["metadata"].get("namespace") not in restless]
            last, quiet = now, quiet + 1 if now == last else 0
            evicted = [thing for thing in things if thing["metadata"]["uid"] in self._to_evict and _is_active(thing)]
            await in_parallel(map(self._evict, evicted), at_once=4)
            await self._end_backoffs()

    def _looping(self, pods: list[JSON]) -> set[str]:
        """Return the namespaces in which a StatefulSet deletes and creates the same Pod without end."""
        for metadata in (pod["metadata"] for pod in pods):
            self._uids.setdefault((metadata["namespace"], metadata["name"]), set()).add(metadata["uid"])
        return {namespace for (namespace, _), uids in self._uids.items() if len(uids) > _MOST_LIVES}

    async def _roll_canary(self) -> None:
        image = f"app:{next(self._rounds)}"
        release = [App(_CANARY, kind.lower(), kind, image=image).manifest() for kind in _APPS]
        await self._apply(release)

        async def is_done() -> bool:
            await asyncio.sleep(0.3)
            return all([is_rolled_out(await self.objects.get(manifest)) for manifest in release])

        await eventually("the canary's rollout", is_done)

    async def _end_backoffs(self) -> None:
        """A controller that a quota has refused waits longer each time, unless its object changes."""
        limited = {quota["metadata"]["namespace"] for quota in await self.objects.listed("ResourceQuota")}
        touch = {"metadata": {"annotations": {"round": str(next(self._rounds))}}}
        for owner in await self.objects.listed("ReplicaSet", "StatefulSet", "DaemonSet"):
            if owner["metadata"]["namespace"] in limited and owner["spec"].get("replicas") != 0:
                await self.objects.patch(owner, touch)

    async def _evict(self, pod: JSON) -> None:
        name, namespace, uid = (pod["metadata"][key] for key in ("name", "namespace", "uid"))
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        eviction["deleteOptions"] = {"preconditions": {"uid": uid}}
        with suppress(KubeError):  # as kubectl does, try again in the next round
            await self._api.send("POST", f"/api/v1/namespaces/{namespace}/pods/{name}/eviction", eviction)

    async def _snapshots(self, worlds: Sequence[World]) -> list[list[JSON]]:
        by_world: dict[str, list[JSON]] = {}
        for thing in await self.objects.listed(*_RECORDED):
            metadata = thing["metadata"]
            metadata.pop("managedFields", None)
            thing["apiVersion"] = self.objects.served[thing["kind"]][0].split("/", 2)[2]
            by_world.setdefault(metadata.get("namespace") or metadata.get("labels", {}).get(WORLD, ""), []).append(
                thing
            )
        return [by_world[""] + by_world[world.name] for world in worlds]

    def _completes(self, world: World, before: list[JSON], after: list[JSON]) -> bool:
        """A drain must empty its Nodes, and leave each of their workloads with as many bound and ready Pods."""
        apps = {thing["metadata"]["name"]: thing for thing in after if thing["kind"] in _APPS}
        if not world.drained:
            return all(is_rolled_out(apps[manifest["metadata"]["name"]]) for manifest in world.release)
        moved = set(map(_app_of, _on_drained(world, before)))
        for counts in (lambda pod: _node(pod) not in {"", *self._kubelet.dead}, _is_ready):
            had, has = (
                Counter(_app_of(pod) for pod in _of_kind(things, "Pod") if _is_active(pod) and counts(pod))
                for things in (before, after)
            )
            if any(has[app] < min(had[app], apps[app]["spec"]["replicas"]) for app in moved):
                return False
        return moved.isdisjoint(map(_app_of, _on_drained(world, after)))


def is_rolled_out(app: JSON) -> bool:
    """Whether all wanted Pods are available, and updated as far as the strategy goes."""
    spec, status = app["spec"], Counter(app["status"])
    if status["observedGeneration"] != app["metadata"]["generation"]:
        return False
    if app["kind"] == "DaemonSet":
        wanted, updated = status["desiredNumberScheduled"], status["updatedNumberScheduled"]
        is_available = status["numberAvailable"] == wanted
    else:
        wanted, updated = spec["replicas"], status["updatedReplicas"]
        is_available = status["replicas"] == status["availableReplicas"] == wanted
    strategy = spec.get("updateStrategy", {})
    kept = wanted if strategy.get("type") == "OnDelete" else strategy.get("rollingUpdate", {}).get("partition", 0)
    return is_available and updated >= wanted - kept


def _on_drained(world: World, things: list[JSON]) -> list[JSON]:
    pods = (pod for pod in _of_kind(things, "Pod") if _node(pod) in world.drained)
    return [pod for pod in pods if pod["metadata"]["ownerReferences"][0]["kind"] != "DaemonSet"]


def _progress(thing: JSON) -> object:
    """The message of a Pending Pod changes with the canary, so the version of the object would never rest."""
    status = [thing["status"].get(key) for key in ("phase", "nominatedNodeName", "attached")]
    return thing["metadata"]["uid"], _node(thing), _is_active(thing), status


def _stop_seconds(pod: JSON) -> float:
    """In half of the worlds, a new Pod is scheduled while the old one still terminates."""
    return 0.8 if pod["metadata"]["namespace"][-1] in "13579" else 0


def _exit_of(pod: JSON) -> Exit | None:
    return Exit(0) if pod["spec"]["restartPolicy"] == "Never" else None


def _gets_ready(pod: JSON) -> bool:
    return pod["spec"]["containers"][0]["image"] != BROKEN


def _is_ready(pod: JSON) -> bool:
    return any((each["type"], each["status"]) == ("Ready", "True") for each in pod["status"].get("conditions", ()))


def _is_active(thing: JSON) -> bool:
    return "deletionTimestamp" not in thing["metadata"]


def _of_kind(things: list[JSON], kind: str) -> list[JSON]:
    return [thing for thing in things if thing["kind"] == kind]


def _node(pod: JSON) -> str:
    return pod["spec"].get("nodeName", "")


def _app_of(pod: JSON) -> str:
    return pod["metadata"]["labels"]["app"]
