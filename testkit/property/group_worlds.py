"""Random clusters with groups of Runs, each built twice: in the server's types and in the oracle's."""

import json
from collections.abc import Coroutine, Mapping
from dataclasses import replace
from functools import cache
from random import Random
from typing import Any, Final

from berth_server.config.file import PluginConfig
from berth_server.framework.engine import Engine
from berth_server.framework.kinds import Kinds
from berth_server.framework.profile import build
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.outcome import Outcome, SearchEnd
from berth_server.groups.model.tree import Composite, Leaf, Tree
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState
from berth_server.state.trial import Trial
from testkit.builders import DEFAULT_PROFILE, KINDS, MONOTONIC, Json, candidate, item, see, state_of
from testkit.groups.training import CONTROLLERS, created_by, system_pods
from testkit.kinds import pod_kind
from testkit.oracle import groups as oracle
from testkit.pods import SCHEDULING, node_json, pod_json

PODS: Final = Kinds([pod_kind(SCHEDULING)])
KEYS: Final = ("zone", "rack", "row")


def evaluated(state: ClusterState, tree: Tree, *, search: bool = False) -> Outcome:
    """Evaluate a tree of Runs against the current state. Without `search`, make only the first attempt."""
    context = PlacementContext(state, {"Run": Engine(DEFAULT_PROFILE)}, KINDS, Trial(state))
    return at_once(evaluate(context, tree, search=search))


def at_once(evaluation: Coroutine[Any, Any, Outcome]) -> Outcome:
    """Run an evaluation that never pauses."""
    try:
        evaluation.send(None)
    except StopIteration as done:
        outcome: Outcome = done.value
        return outcome
    raise AssertionError("it paused")


async def no_shapes(*_: object) -> None:
    """Stub for `classes_of` that makes an evaluation try every member in every domain."""


async def no_search(*_: object, **__: object) -> SearchEnd:
    """Stub for `search_for` that limits an evaluation to its first attempt, which is kube-scheduler's."""
    return SearchEnd.NOT_NEEDED


def where(outcome: Outcome) -> dict[str, str]:
    """Return member -> candidate, by name."""
    return {each.item.name: each.candidate.removeprefix("ns/") for each in outcome.placed}


def place(name: str, labels: Mapping[str, str], **capacity: int) -> Candidate:
    """Build a Runtime Pod with these topology labels."""
    return replace(candidate(name, capacity=capacity), labels=dict(labels))


class World:
    """A few partly used Runtime Pods in zones and racks, and a tree of groups to place on them."""

    def __init__(self, rng: Random, *, alike: bool = False) -> None:
        self._rng = rng
        self._alike = alike
        self._serial = 0
        self.places: dict[str, oracle.Place] = {}
        things: list[Candidate] = []
        for number in range(rng.randrange(2, 9)):
            labels = {key: rng.choice("abc") for key in KEYS if rng.random() < 0.9}
            if rng.random() < 0.1:
                labels["rack"] = ""
            capacity = {"runs": rng.randrange(5), "gpu": rng.choice((0, 2, 4, 8))}
            if rng.random() < 0.2:
                del capacity["gpu"]
            things.append(place(f"p{number}", labels, **capacity))
            self.places[f"p{number}"] = oracle.Place(f"p{number}", capacity, {}, labels)
        self.state = state_of(*things)
        for _ in range(rng.randrange(4)):
            self._occupy(rng.choice(list(self.places)))
        self.server, self.oracle = self._tree(0)

    def _occupy(self, name: str) -> None:
        self._serial += 1
        asked = {"gpu": self._rng.randrange(3)}
        self.state.put_item(item(f"x{self._serial}", on=name, requests=asked))
        there = self.places[name]
        used = {key: there.used.get(key, 0) + amount for key, amount in {"runs": 1, **asked}.items()}
        self.places[name] = replace(there, used=used)

    def _tree(self, depth: int) -> tuple[Tree, oracle.Group]:
        rng = self._rng
        self._serial += 1
        name, key = f"g{self._serial}", rng.choice(("", *KEYS))
        if depth < 2 and rng.random() < (0.5, 0.3)[depth]:
            children = [self._tree(depth + 1) for _ in range(rng.randrange(1, 4))]
            minimum = rng.randrange(1, len(children) + 1)
            return (
                Composite(name, minimum, tuple(each for each, _ in children), key),
                oracle.CompositePodGroup(name, minimum, [each for _, each in children], key),
            )
        running = [rng.choice(list(self.places)) for _ in range(rng.choice((0, 0, 0, 1, 2)))]
        for each in running:
            self._occupy(each)
        shape = {"runs": rng.choice((1, 1, 1, 2)), "gpu": rng.randrange(3)}
        members = []
        for number in range(rng.randrange(6)):
            if not self._alike and rng.random() < 0.4:
                shape = {"runs": 1, "gpu": rng.randrange(4)}
            members.append((f"{name}-{number}", dict(shape)))
        minimum = rng.randrange(1, max(len(members) + len(running), 1) + 2)
        return (
            Leaf(
                name,
                minimum,
                tuple(item(each, requests=asked) for each, asked in members),
                tuple(f"ns/{each}" for each in running),
                key,
            ),
            oracle.PodGroup(
                name,
                minimum,
                [
                    oracle.Member(each, {key: amount for key, amount in asked.items() if amount})
                    for each, asked in members
                ],
                running,
                key,
            ),
        )


def engines_evaluated(state: ClusterState, tree: Tree, strategy: str) -> Outcome:
    """Evaluate a tree of Pods with a scoring strategy, and record the rejection codes of members that do not fit."""
    context = PlacementContext(state, {"Pod": _engine(strategy)}, PODS, Trial(state))
    return at_once(evaluate(context, tree, lambda _cycle, _rows, codes, _first: codes.tolist(), search=False))


@cache
def _engine(strategy: str) -> Engine:
    fit = PluginConfig("NodeResourcesFit", arguments={"scoringStrategy": strategy})
    return Engine(build("default", [fit], pod_kind(Ownership()).plugins))


def pod_gangs(rng: Random, *, alike: bool) -> tuple[ClusterState, Tree]:
    """Build Nodes in racks with unrelated Pods on them, and one or two gangs of Pods."""
    state = state_of()
    for number in range(rng.randrange(2, 12)):
        labels = {"rack": rng.choice("abc")} if rng.random() < 0.9 else {}
        taints = [{"key": "slow", "effect": "PreferNoSchedule"}] if rng.random() < 0.1 else []
        node = node_json(
            f"n{number}", cpu=str(rng.randrange(9)), pods=str(rng.randrange(5, 11)), labels=labels, taints=taints
        )
        node["status"]["allocatable"]["memory"] = f"{rng.randrange(1, 9)}Gi"
        _see(state, node)
        for other in range(rng.randrange(3)):
            _see(state, pod_json(f"x{number}-{other}", cpu=f"{rng.randrange(1500)}m", on=f"n{number}"))
    _add_system_pods(state)
    leaves = []
    for name in ("g", "h")[: rng.randrange(1, 3)]:
        size, changes = rng.randrange(1, 20), 0.0 if alike else rng.choice((0.15, 0.9))
        main = _container(rng)
        controller = rng.choice(CONTROLLERS)
        for number in range(size):
            main = _container(rng) if rng.random() < changes else main
            _see(state, created_by(controller, name, number, pod_json(f"{name}{number}", containers=[main])))
        members = tuple(state.items[f"ns/{name}{number}"] for number in range(size))
        leaves.append(Leaf(name, rng.randrange(1, size + 1), members, key=rng.choice(("", "rack"))))
    return state, leaves[0] if len(leaves) == 1 else Composite("c", rng.randrange(1, 3), tuple(leaves))


def dependent_gangs(rng: Random) -> tuple[ClusterState, Tree]:
    """Build Nodes in racks and zones, and gangs whose Pods have affinity, anti-affinity, spread and host ports."""
    state = state_of()
    for number in range(rng.randrange(4, 14)):
        rack = rng.randrange(4)
        labels = {"host": f"n{number}", "rack": f"r{rack}", "zone": f"z{rack % 2}"}
        labels = {key: value for key, value in labels.items() if rng.random() < 0.93}
        _see(state, node_json(f"n{number}", cpu=str(rng.randrange(1, 7)), labels=labels))
        if rng.random() < 0.4:
            _see(state, pod_json(f"x{number}", on=f"n{number}", **_dependent(rng)))
    _add_system_pods(state)
    leaves = []
    for name in ("g", "h")[: rng.choice((1, 1, 2))]:
        size, template, controller = rng.randrange(1, 6), _dependent(rng), rng.choice(CONTROLLERS)
        for number in range(size):
            template = _dependent(rng) if rng.random() < 0.2 else template
            _see(state, created_by(controller, name, number, pod_json(f"{name}{number}", **template)))
        members = tuple(state.items[f"ns/{name}{number}"] for number in range(size))
        minimum = rng.choice((size, rng.randrange(1, size + 1)))
        leaves.append(Leaf(name, minimum, members, key=rng.choice(("", "rack", "rack", "zone"))))
    if len(leaves) == 1:
        return state, leaves[0]
    return state, Composite("c", rng.randrange(1, 3), tuple(leaves), key=rng.choice(("", "zone")))


def _add_system_pods(state: ClusterState) -> None:
    for pod in system_pods([node.name for node in state.candidates.values()]):
        _see(state, pod)


def _dependent(rng: Random) -> Json:
    """Return arguments of `pod_json` for a Pod that depends on other Pods."""

    def term() -> Json:
        key = rng.choice(("host", "host", "host", "rack", "zone"))
        return {"topologyKey": key, "labelSelector": {"matchLabels": {"app": rng.choice("aab")}}}

    main, required = _container(rng), "requiredDuringSchedulingIgnoredDuringExecution"
    if rng.random() < 0.3:
        main["ports"] = [{"containerPort": 80, "hostPort": rng.choice((80, 81))}]
    sides = [side for side, chance in (("podAntiAffinity", 0.5), ("podAffinity", 0.15)) if rng.random() < chance]
    spreads = [term() | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}] if rng.random() < 0.15 else []
    return {
        "containers": [main],
        "labels": {"app": rng.choice("aab")},
        "affinity": {side: {required: [term()]} for side in sides},
        "topologySpreadConstraints": spreads,
    }


def pods_context(state: ClusterState) -> PlacementContext:
    return PlacementContext(state, {"Pod": _engine("LeastAllocated")}, PODS, Trial(state))


def _container(rng: Random) -> Json:
    asked = {"cpu": f"{rng.choice((0, 250, 500, 1000))}m"} | ({"memory": "1Gi"} if rng.random() < 0.5 else {})
    return {"name": "main", "resources": {"requests": asked}}


def _see(state: ClusterState, thing: Json) -> None:
    seen = PODS["Pod"].decoding.translate(
        PODS.decoder.decode(thing["kind"], json.dumps(thing).encode()), monotonic=MONOTONIC, before=None
    )
    if isinstance(seen, Candidate | Item):
        see(state, seen)
