"""Compares kube-scheduler, the service and the oracle on the Pods of random worlds, on a real API server.

All three evaluate the same objects, as the API server returns them. Nodes have no namespace, so each world is deleted
before the next is created. kube-scheduler's watches may lag, so after a difference the comparison is repeated with a
new Pod of the same shape.
"""

import asyncio
import re
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import count
from random import Random
from typing import Final

from typing_extensions import override

from testkit.cluster.api import JSON, MERGE_PATCH, Api
from testkit.cluster.kruntimes import in_parallel
from testkit.cluster.kube_scheduler import LOOK, RECORDED, Extender
from testkit.oracle.pods.random_pods import pod
from testkit.oracle.pods.rules import Verdict, judge
from testkit.oracle.pods.world import World
from testkit.oracle.pods.worlds import NAMESPACES, world
from testkit.property.pod_service import PodService

SHAPES: Final = 2
PATIENCE: Final = 60.0
ASKED_ANEW: Final = 3
PLURALS: Final = {
    "Namespace": "/api/v1/namespaces",
    "Node": "/api/v1/nodes",
    "PersistentVolume": "/api/v1/persistentvolumes",
    "PersistentVolumeClaim": "/api/v1/persistentvolumeclaims",
    "CSINode": "/apis/storage.k8s.io/v1/csinodes",
    "Pod": "/api/v1/pods",
}
_NO_NODES: Final = "no nodes available to schedule pods"
_MESSAGE: Final = re.compile(r"0/(\d+) nodes are available: (.*?)\.(?: |$)")


@dataclass(frozen=True)
class Said:
    """kube-scheduler's diagnosis of a Pod that it could not place.

    `considered` is 0 if its view was incomplete: it saw no Node, PreFilter missed an object such as a volume, or it
    retried between the extender call and the message.
    """

    feasible: set[str]
    considered: int
    words: Counter[str]
    message: str


class Comparison(ABC):
    """Creates and deletes random worlds on one API server. A subclass compares the schedulers on one Pod."""

    def __init__(self, api: Api) -> None:
        self._api = api
        self._numbers = count()
        self.judged: Counter[str] = Counter()
        """Counts of the Pods evaluated, the Pods placed, and each rejection reason."""

    async def begin(self) -> None:
        """Create the namespaces of all worlds."""
        for title, labels in NAMESPACES.items():
            metadata = {"name": title, "labels": labels}
            await self._api.create({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})

    async def check(self, seed: int, shapes: int = SHAPES) -> list[str]:
        """Create a world, evaluate and place Pods in it, and delete it. Return the differences."""
        rng = Random(seed)
        there = world(rng)
        pods = [pod(rng, f"shape-{number}", there.claims) for number in range(shapes)]
        found: list[str] = []
        try:
            await self._make(there)
            for shape in pods:
                found += [f"world {seed}, {shape['metadata']['name']}: {line}" for line in await self._pod(shape, rng)]
        finally:
            await self._clear()
        return found

    @abstractmethod
    async def _pod(self, shape: JSON, rng: Random) -> list[str]:
        """Return the differences for Pods of this shape."""

    async def _create_pod(self, shape: JSON, prefix: str) -> str:
        name = f"{prefix}-{next(self._numbers)}"
        await self._api.create(_new({**shape, "metadata": shape["metadata"] | {"name": name}}))
        return name

    async def _refresh_nodes(self) -> None:
        """Make kube-scheduler copy every Node into its snapshot again, and give its watches time to catch up.

        A copy records how many Nodes have each image, and is renewed only when that Node changes. So a cycle that runs
        while the Nodes of a world still arrive leaves wrong scores of ImageLocality behind.
        """
        change = {"metadata": {"annotations": {"refreshed": str(next(self._numbers))}}}
        for node in (await self._api.send("GET", PLURALS["Node"]))["items"]:
            await self._api.send("PATCH", path_of_object(node | {"kind": "Node"}), change, content_type=MERGE_PATCH)
        await asyncio.sleep(0.2)

    async def _make(self, there: World) -> None:
        await in_parallel(
            self._create(each) for each in (*there.nodes, *there.volumes, *there.claims, *there.csi_nodes)
        )
        await in_parallel(self._create(each) for each in there.pods)

    async def _create(self, raw: JSON) -> None:
        await self._api.send("POST", _collection(raw), _new(raw))
        if raw["kind"] == "Pod" and "status" in raw:
            await self._api.patch(
                "Pod", raw["metadata"]["namespace"], raw["metadata"]["name"], {"status": raw["status"]}
            )
        if "deletionTimestamp" in raw["metadata"]:
            await self._api.send("DELETE", path_of_object(raw), {"gracePeriodSeconds": 3600})

    async def _objects(self) -> list[JSON]:
        lists = await in_parallel(self._api.send("GET", path) for path in PLURALS.values())
        return [{**each, "kind": kind} for kind, found in zip(PLURALS, lists, strict=True) for each in found["items"]]

    async def _clear(self) -> None:
        for namespace in NAMESPACES:
            for plural in ("pods", "persistentvolumeclaims"):
                path = f"/api/v1/namespaces/{namespace}/{plural}"
                await self._api.send("DELETE", path, {"gracePeriodSeconds": 0})
        for kind in ("Node", "PersistentVolume", "CSINode"):
            await self._api.send("DELETE", PLURALS[kind], {"gracePeriodSeconds": 0})


class Agreement(Comparison):
    """Compares the default profiles, with an extender that sees kube-scheduler's feasible Nodes."""

    def __init__(self, api: Api, extender: Extender) -> None:
        super().__init__(api)
        self._extender = extender

    @override
    async def _pod(self, shape: JSON, rng: Random) -> list[str]:
        different, verdict = await self._look(shape)
        for _ in range(ASKED_ANEW):
            if not different:
                break
            await self._refresh_nodes()
            different, verdict = await self._look(shape)
        if different or not verdict.feasible:
            return different
        node = await self._place(shape)
        self.judged["placed"] += 1
        return [] if node in verdict.best else [f"kube-scheduler chose {node}, best are {sorted(verdict.best)}"]

    async def _look(self, shape: JSON) -> tuple[list[str], Verdict]:
        look = await self._create_pod(shape, LOOK)
        said = await self._said(shape["metadata"]["namespace"], look)
        objects = await self._objects()
        service = PodService()
        service.translate(objects)
        got, chosen = await service.judge(shape["metadata"]["namespace"], look)
        asked = next(each for each in objects if each["kind"] == "Pod" and each["metadata"]["name"] == look)
        want = judge(_world_of(objects), asked)
        await self._api.send("DELETE", path_of_object(asked), {"gracePeriodSeconds": 0})
        words = _as_kube_scheduler_counts(asked, got)
        self.judged["judged"] += 1
        self.judged.update(words)
        different = []
        if said.feasible != got.feasible:
            different.append(f"feasible are {sorted(said.feasible)}, ours {sorted(got.feasible)}: {said.message}")
        if said.words != words or said.considered != len(got.rejections) + len(got.scores):
            different.append(f"kube-scheduler says {said.message!r}, we {dict(words)}")
        if got != want:
            different.append(f"the service says {got}, the oracle {want}")
        if chosen != min(got.best, default=""):
            different.append(f"the service chose {chosen} of {sorted(got.best)}")
        return different, got

    async def _said(self, namespace: str, name: str) -> Said:
        async with asyncio.timeout(PATIENCE):
            while True:
                there = await self._api.get("Pod", namespace, name)
                for each in there["status"].get("conditions") or ():
                    if each["type"] == "PodScheduled" and each["status"] == "False":
                        return self._read((namespace, name), each["message"])
                await asyncio.sleep(0.01)

    def _read(self, key: tuple[str, str], message: str) -> Said:
        feasible = self._extender.feasible.pop(key, set())
        if message == _NO_NODES:
            return Said(feasible, 0, Counter(), message)
        parsed = _MESSAGE.match(message)
        assert parsed is not None, message
        words: Counter[str] = Counter()
        for part in parsed[2].split(", "):
            number, _, word = part.partition(" ")
            if not number.isdecimal():
                return Said(feasible, 0, Counter(), message)
            words[word] = int(number)
        is_one_attempt = words.pop(RECORDED, 0) == len(feasible)
        return Said(feasible, int(parsed[1]) if is_one_attempt else 0, words, message)

    async def _place(self, shape: JSON) -> str:
        name = await self._create_pod(shape, "go")
        async with asyncio.timeout(PATIENCE):
            while True:
                there = await self._api.get("Pod", shape["metadata"]["namespace"], name)
                if "nodeName" in there["spec"]:
                    return str(there["spec"]["nodeName"])
                await asyncio.sleep(0.01)


def _collection(raw: JSON) -> str:
    namespace = raw["metadata"].get("namespace")
    path = PLURALS[raw["kind"]]
    return path.replace("/v1/", f"/v1/namespaces/{namespace}/") if namespace else path


def path_of_object(raw: JSON) -> str:
    return f"{_collection(raw)}/{raw['metadata']['name']}"


def _new(raw: JSON) -> JSON:
    """Return the object without the metadata that the API server sets."""
    metadata = {key: value for key, value in raw["metadata"].items() if key not in ("uid", "deletionTimestamp")}
    return {**raw, "metadata": metadata}


def _world_of(objects: Sequence[JSON]) -> World:
    def of(kind: str) -> Iterator[JSON]:
        return (each for each in objects if each["kind"] == kind)

    return World(
        sorted(of("Node"), key=lambda each: str(each["metadata"]["name"])),
        list(of("Pod")),
        {each["metadata"]["name"]: each["metadata"]["labels"] for each in of("Namespace")},
        list(of("PersistentVolumeClaim")),
        list(of("PersistentVolume")),
        list(of("CSINode")),
    )


def _as_kube_scheduler_counts(pod: JSON, got: Verdict) -> Counter[str]:
    """Convert our rejection counts to kube-scheduler's. docs/reference/differences.md has the differences."""
    named = _only_nodes(pod)
    if named is None:
        return got.words
    words = Counter(word for name, rejection in got.rejections.items() if name in named for word in rejection.words)
    absent = len(got.rejections.keys() - named)
    return words + Counter({"node(s) didn't satisfy plugin(s) [NodeAffinity]": absent})


def _only_nodes(pod: JSON) -> set[str] | None:
    """Return the Nodes that the required node affinity selects by name, or None unless every term selects by name."""
    affinity = pod["spec"].get("affinity", {}).get("nodeAffinity", {})
    terms = affinity.get("requiredDuringSchedulingIgnoredDuringExecution", {}).get("nodeSelectorTerms", [])
    every: set[str] = set()
    for term in terms:
        fields = [set(one["values"]) for one in term.get("matchFields", []) if one["operator"] == "In"]
        if not fields:
            return None
        every |= set.intersection(*fields)
    return every if terms else None
