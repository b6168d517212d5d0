"""Random events in a cluster of Pods and Nodes, covering every type of change that the view handles."""

from contextlib import suppress
from random import Random
from typing import Any, Final

from berth_server.api.ports import ConflictError, ObjectRef
from testkit.builders import Json, ago
from testkit.harness import Harness
from testkit.pods import OURS, claim_json, class_json, node_json, pod_json

CPUS: Final = ("500m", "1", "2")
HOST: Final = "kubernetes.io/hostname"
ZONE: Final = "topology.kubernetes.io/zone"
UNREADABLE: Final = [{"key": "a", "effect": "Sometimes"}]
"""Invalid taints that make a Node unusable. Its capacity is kept, because shrinking it would itself violate CAP."""


def random_pod(rng: Random, name: str, uid: str) -> Json:
    """Build a Pod with random constraints of every type. Some Pods are gated or belong to another scheduler."""
    labels = {"app": rng.choice(("web", "db"))}
    like = {"labelSelector": {"matchLabels": labels}}
    main: Json = {"name": "main", "image": "main:1", "resources": {"requests": {"cpu": rng.choice(CPUS)}}}
    spec: Json = {"containers": [main], "affinity": {}}
    if rng.random() < 0.3:
        spec["nodeSelector"] = {ZONE: rng.choice("ab")}
    if rng.random() < 0.2:
        spec["affinity"]["podAntiAffinity"] = _required(like | {"topologyKey": HOST})
    if rng.random() < 0.15:
        db = {"labelSelector": {"matchLabels": {"app": "db"}}, "namespaceSelector": {"matchLabels": {"team": "x"}}}
        spec["affinity"]["podAffinity"] = _required(db | {"topologyKey": ZONE})
    if rng.random() < 0.15:
        spread = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule", "nodeTaintsPolicy": "Honor"}
        spec["topologySpreadConstraints"] = [spread | like]
    if rng.random() < 0.15:
        main["ports"] = [{"containerPort": 80, "hostPort": 80}]
    if rng.random() < 0.2:
        spec["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": rng.choice(("c0", "c1"))}}]
    if rng.random() < 0.3:
        spec["tolerations"] = [{"operator": "Exists"}]
    gates = ["wait"] if rng.random() < 0.1 else []
    scheduler = "other" if rng.random() < 0.1 else OURS
    return pod_json(
        name, uid=uid, labels=labels, gates=gates, scheduler=scheduler, priority=rng.choice((0, 0, 10)), **spec
    )


def _required(term: Json) -> Json:
    return {"requiredDuringSchedulingIgnoredDuringExecution": [term]}


def random_node(rng: Random, name: str, uid: str) -> Json:
    """Build a Node. Its size depends only on its name, so a recreated Node has the same capacity as before."""
    return node_json(name, uid=uid, cpu=str(2 + int(name[1:])), pods="4", labels={ZONE: rng.choice("ab")})


def related() -> list[Json]:
    """Build the related objects: a namespace, two volumes (one zonal), their claims, and CSINode attach limits."""
    zone = {"key": ZONE, "operator": "In", "values": ["a"]}
    affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [zone]}]}}
    volumes = [
        _object("v1", "PersistentVolume", name, spec=spec | {"csi": {"driver": "disk", "volumeHandle": name}})
        for name, spec in (("v0", {"nodeAffinity": affinity}), ("v1", {}))
    ]
    limits = [
        _object("storage.k8s.io/v1", "CSINode", f"n{number}", spec={"drivers": [_driver(1)]}) for number in range(3)
    ]
    namespace = _object("v1", "Namespace", "ns")
    namespace["metadata"]["labels"] = {"team": "x"}
    return [namespace, class_json(), *volumes, claim_json("c0", "v0"), claim_json("c1", "v1"), *limits]


def _object(version: str, kind: str, name: str, **rest: Any) -> Json:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "uid": f"{kind}/{name}"}, **rest}


def _driver(count: int) -> Json:
    return {"name": "disk", "nodeID": "n", "allocatable": {"count": count}}


class PodWeather:
    """Random changes by kubelets, users, controllers and, with `others`, another scheduler."""

    def __init__(self, rng: Random, harness: Harness, *, others: bool) -> None:
        self._rng = rng
        self._harness = harness
        self._others = others
        self._made = 0

    async def blow(self) -> str:
        """Make one random change and return its description."""
        happen = self._rng.choice((self._new_pod, self._new_pod, self._pod, self._node, self._around))
        return await happen()

    async def _new_pod(self) -> str:
        self._made += 1
        name = f"p{self._rng.randrange(6)}"
        if ("ns", name) in self._harness.api._objects.get("Pod", {}):
            return f"{name} is there"
        self._harness.put(random_pod(self._rng, name, f"pod-{self._made}"))
        return f"create {name}"

    async def _pod(self) -> str:
        names = sorted(self._harness.api._objects.get("Pod", {}))
        if not names:
            return "no Pod"
        _, name = self._rng.choice(names)
        kinds = ["delete", "terminate", "finish", "run", "label", "ungate", "nominate"]
        kinds += ["bind"] if self._others else []
        what = self._rng.choice(kinds)
        harness = self._harness
        raw = harness.api.get(harness.ref("Pod", name))
        bound, over = raw["spec"].get("nodeName"), raw["status"]["phase"] == "Succeeded"
        if what == "delete":
            await harness.delete("Pod", name)
        elif what == "terminate":
            await harness.change("Pod", name, {"metadata": {"deletionTimestamp": ago(1)}})
        elif what in ("finish", "run") and bound and not over:
            await harness.set_status("Pod", name, phase="Succeeded" if what == "finish" else "Running")
        elif what == "label":
            await harness.label("Pod", name, app=self._rng.choice(("web", "db", "cache")))
        elif what == "ungate":
            await harness.change("Pod", name, {"spec": {"schedulingGates": None}})
        elif what == "nominate" and not bound:
            await harness.set_status("Pod", name, nominatedNodeName=self._rng.choice(("n0", "n1", None)))
        elif what == "bind" and not bound:
            await self._bind(name)
        return f"{what} {name}"

    async def _bind(self, name: str) -> None:
        """Bind a Pod to a random Node, as another scheduler might."""
        raw = self._harness.api.get(self._harness.ref("Pod", name))
        version = int(raw["metadata"]["resourceVersion"])
        # The API server refuses to bind a gated Pod.
        with suppress(ConflictError):
            await self._harness.api.bind(
                ObjectRef("Pod", "ns", name), self._rng.choice(("n0", "n1", "n2")), version=version
            )

    async def _node(self) -> str:
        name, harness, rng = f"n{self._rng.randrange(3)}", self._harness, self._rng
        if ("", name) not in harness.api._objects.get("Node", {}):
            self._made += 1
            harness.put(random_node(rng, name, f"{name}-{self._made}"))
            return f"create {name}"
        what = rng.choice(
            ("cordon", "uncordon", "drain", "taint", "untaint", "spoil", "relabel", "unlabel", "delete", "heartbeat")
        )
        if what in ("cordon", "uncordon"):
            await harness.change("Node", name, {"spec": {"unschedulable": what == "cordon" or None}}, "")
        elif what == "drain":
            await self._drain(name)
        elif what in ("taint", "untaint", "spoil"):
            taints = {"taint": [{"key": "dedicated", "effect": "NoSchedule"}], "spoil": UNREADABLE}.get(what)
            await harness.change("Node", name, {"spec": {"taints": taints}}, "")
        elif what in ("relabel", "unlabel"):
            zone = rng.choice("ab") if what == "relabel" else None
            await harness.change("Node", name, {"metadata": {"labels": {ZONE: zone}}}, "")
        elif what == "delete":
            await harness.delete("Node", name, "")
        else:
            await harness.set_status(
                "Node", name, "", conditions=[{"type": "Ready", "lastHeartbeatTime": rng.random()}]
            )
        return f"{what} {name}"

    async def _drain(self, name: str) -> None:
        """Cordon the Node and delete its Pods, like kubectl drain."""
        harness = self._harness
        await harness.change("Node", name, {"spec": {"unschedulable": True}}, "")
        for _, pod in sorted(harness.api._objects.get("Pod", {})):
            if harness.api.get(harness.ref("Pod", pod))["spec"].get("nodeName") == name:
                await harness.delete("Pod", pod)

    async def _around(self) -> str:
        """Change a related object: a claim, a Node's attach limit, or the namespace's labels."""
        harness, rng = self._harness, self._rng
        what = rng.choice(("bind claim", "unbind claim", "delete claim", "make claim", "limit", "namespace"))
        is_there = ("ns", "c1") in harness.api._objects.get("PersistentVolumeClaim", {})
        if what in ("bind claim", "unbind claim") and is_there:
            volume = "v1" if what == "bind claim" else None
            await harness.change("PersistentVolumeClaim", "c1", {"spec": {"volumeName": volume}})
        elif what == "delete claim" and is_there:
            await harness.delete("PersistentVolumeClaim", "c1")
        elif what == "make claim" and not is_there:
            harness.put(claim_json("c1", rng.choice(("", "v1"))))
        elif what == "limit":
            drivers = [_driver(rng.randrange(3))]
            await harness.change("CSINode", f"n{rng.randrange(3)}", {"spec": {"drivers": drivers}}, "")
        elif what == "namespace":
            team = rng.choice(("x", "y"))
            await harness.change("Namespace", "ns", {"metadata": {"labels": {"team": team}}}, "")
        return what
