"""Random scenarios for Simulate. Each change exists twice: as a hypothesis, and as plain edits of Kubernetes JSON."""

from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Literal

import berth
from berth import whatif
from berth.v1.simulation_pb2 import ClusterChange
from berth_server.objects.timestamps import format_time, instant
from testkit.builders import NOW, Json, metadata, run, runtime_pod
from testkit.groups.group_objects import RACK, composite, pod_group
from testkit.groups.members import KINDS
from testkit.oracle.pods import random_pods, worlds
from testkit.oracle.worlds import random_world
from testkit.pods import OURS, pod_json
from testkit.property.engine_worlds import micros
from testkit.property.pod_service import objects_of

Submission = Callable[[str], list[Json]]
"""Builds one copy of a submission with the given name: an item, or all objects of a tree."""


@dataclass
class Scenario:
    """A cluster with no pending items of Berth's, and the submissions to simulate, each with its count."""

    kind: str
    objects: list[Json]
    steps: list[tuple[Submission, int | Literal["max"] | None]] = field(default_factory=list)
    now: int = NOW


def of_runs(rng: Random) -> Scenario:
    """Build from a Run oracle world, with affinity, workspaces and unhealthy Pods. Its pending Runs are submitted."""
    while len((world := random_world(rng.getrandbits(48))).objects) > 150:
        pass
    pending = [
        each for each in world.objects if each["kind"] == "Run" and _status(each).get("phase") in (None, "", "Pending")
    ]
    found = Scenario("Run", [each for each in world.objects if each not in pending], now=micros(world.as_of))
    for each in rng.sample(pending, min(len(pending), 3)) or [run()]:
        found.steps.append((partial(_named, each), rng.choice((None, 2, 4))))
    return found


def of_pods(rng: Random) -> Scenario:
    """Build from a Pod oracle world, with taints, ports, volumes, topology spread and nominations."""
    world = worlds.world(rng)
    if rng.random() < 0.3:
        worlds.nominate(rng, world)
    found = Scenario("Pod", list(objects_of(world)))
    for _ in range(3):
        shape = random_pods.pod(rng, "shape", world.claims)
        shape["spec"]["schedulerName"] = OURS
        if overhead := shape["spec"].get("overhead"):  # an API server accepts only that of a RuntimeClass
            shape["spec"]["runtimeClassName"] = name = f"class-{len(found.steps)}"
            found.objects.append(
                {"kind": "RuntimeClass", "metadata": metadata(name, "", name, 1), "overhead": {"podFixed": overhead}}
            )
        found.steps.append((partial(_named, shape), rng.choice((None, 2, 4))))
    return found


def of_groups(rng: Random) -> Scenario:
    """Make racks with a running gang, and submit gangs, composites and single items of either kind."""
    kind = rng.choice(KINDS)
    places = [kind.place(f"p{n}", rng.randint(1, 4), rack=rng.choice("abc")) for n in range(rng.randint(2, 5))]
    running = [pod_group("old"), kind.member("old-0", "old", on="p0"), kind.member("old-1", "old", on="p1")]
    found = Scenario(kind.kind, [*(each for place in places for each in place), *running])

    def gang(size: int, minimum: int, key: str, name: str, parent: str = "") -> list[Json]:
        return [
            pod_group(name, minimum, key=key, parent=parent),
            *(kind.member(f"{name}-{n}", name) for n in range(size)),
        ]

    def pair(leaf: Callable[[str, str], list[Json]], name: str) -> list[Json]:
        return [composite(name), *leaf(f"{name}-a", name), *leaf(f"{name}-b", name)]

    for _ in range(rng.randint(1, 3)):
        size = rng.randint(1, 4)
        leaf = partial(gang, size, rng.choice((size, rng.randint(1, size))), rng.choice((RACK, RACK, "")))
        single = partial(_named, run() if kind.kind == "Run" else pod_json())
        counts: tuple[int | Literal["max"] | None, ...] = (None, None, 2, "max")
        found.steps.append((rng.choice((leaf, leaf, partial(pair, leaf), single)), rng.choice(counts)))
    return found


def change(rng: Random, scenario: Scenario, objects: list[Json], candidate: Json) -> ClusterChange:
    """Change `objects` at random, as an operator would, and return the equivalent ClusterChange."""
    meta, is_node = candidate["metadata"], candidate["kind"] == "Node"
    key = whatif.node(meta["name"]) if is_node else whatif.runtime_pod(meta["name"], namespace=meta["namespace"])
    items = [each for each in objects if each["kind"] == scenario.kind]
    match rng.choice(("add", "resize", "cordon", "candidate", "item", "group")):
        case "add":
            for number in (1, 2):
                objects += _copies(scenario, candidate, f"{meta['name']}-new-{number}")
            return whatif.add(key, 2)
        case "cordon" if is_node:
            taint = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}
            candidate["spec"] |= {"unschedulable": True, "taints": [*candidate["spec"].get("taints", ()), taint]}
            return whatif.cordon(key)
        case "cordon":
            _set_room(candidate, 0)
            return whatif.cordon(key)
        case "candidate":
            doomed = [each for each in items if is_node and each["spec"].get("nodeName") == meta["name"]]
            objects[:] = [each for each in objects if each is not candidate and each not in doomed]
            return whatif.without(key)
        case "item" if items:
            objects.remove(item := rng.choice(items))
            named = berth.pod if is_node else berth.run
            return whatif.without(named(item["metadata"]["name"], namespace=item["metadata"]["namespace"]))
        case "group" if any(each["kind"] == "PodGroup" for each in objects):
            objects[:] = [each for each in objects if not each["metadata"]["name"].startswith("old")]
            return whatif.without(berth.pod_group("old", namespace="ns"))
    _set_room(candidate, room := rng.randint(0, 6))
    return whatif.resize(key, {"cpu" if is_node else "runs": room})


def _set_room(candidate: Json, room: int) -> None:
    if candidate["kind"] == "Node":
        candidate["status"]["allocatable"]["cpu"] = str(room)
    else:
        meta = candidate["metadata"]
        meta["annotations"] = {**(meta.get("annotations") or {}), "kruntimes.io/capacity.runs": str(room)}


def _copies(scenario: Scenario, candidate: Json, name: str) -> list[Json]:
    """Return a freshly started candidate of the same template, and its CSINode."""
    new = deepcopy(candidate)
    new["metadata"] |= {"name": name, "uid": f"{candidate['metadata']['uid']}/{name}", "deletionTimestamp": None}
    if new["kind"] == "Pod":
        return [new | {"status": runtime_pod(stamp=format_time(instant(scenario.now)))["status"]}]
    new["metadata"]["labels"]["kubernetes.io/hostname"] = name
    new["spec"].pop("unschedulable", None)
    new["status"].pop("images", None)
    limits = [
        each
        for each in scenario.objects
        if (each["kind"], each["metadata"]["name"]) == ("CSINode", candidate["metadata"]["name"])
    ]
    return [new, *(each | {"metadata": {"name": name}} for each in limits)]


def _named(shape: Json, name: str) -> list[Json]:
    meta = {"name": name, "namespace": shape["metadata"]["namespace"], "labels": shape["metadata"].get("labels")}
    return [{"kind": shape["kind"], "metadata": meta, "spec": _on_the_wire(shape.get("spec"))}]


def _on_the_wire(value: object) -> object:
    """Convert JSON so that a protobuf Struct preserves it: whole numbers to integers, those from 2^53 to strings."""
    match value:
        case dict():
            return {key: _on_the_wire(each) for key, each in value.items()}
        case list():
            return [_on_the_wire(each) for each in value]
        case int() | float() if abs(value) >= 2**53:
            return str(value)
        case float() if value.is_integer():
            return int(value)
    return value


def _status(thing: Json) -> Json:
    return thing.get("status") or {}
