"""With any JSON value in any field, a Pod or Node is undecodable, is invalid for a named reason, or is evaluated."""

import copy
import json
from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Final

import numpy as np
import pytest

from berth_server.framework.engine import Engine
from berth_server.kinds.pod.model.node import Unavailable, facts_of
from berth_server.objects.candidate import Candidate
from berth_server.objects.decode import Decoder
from berth_server.objects.item import Item, Stage
from berth_server.state.cluster import ClusterState
from testkit.builders import Json
from testkit.kinds import pod_kind
from testkit.pods import POD_PROFILE, SCHEDULING, node_json, pod_json

KIND: Final = pod_kind(SCHEDULING)
ENGINE: Final = Engine(POD_PROFILE)
DECODER: Final = Decoder(each.struct for each in KIND.decoding.follows)
ODD: Final[tuple[Any, ...]] = (
    None, True, -1, 1.5, -(2**70), 1e300, "", "x", "9" * 500, "1e32", "\u00fc", [None], ["x"], [{}], {}, {"x": "1e32"},
)  # fmt: skip
"""Every JSON type, with extreme values."""
Path = tuple[str | int, ...]

_SELECTOR: Final = {
    "matchLabels": {"app": "web"},
    "matchExpressions": [{"key": "a", "operator": "In", "values": ["b"]}],
}
_TERM: Final = {
    "topologyKey": "zone",
    "labelSelector": _SELECTOR,
    "namespaces": ["ns"],
    "namespaceSelector": {"matchLabels": {"team": "x"}},
    "matchLabelKeys": ["app"],
    "mismatchLabelKeys": ["tier"],
}
_NODE_TERM: Final = {
    "matchExpressions": [{"key": "disk", "operator": "Gt", "values": ["1"]}],
    "matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}],
}
_SIDE: Final = {
    "requiredDuringSchedulingIgnoredDuringExecution": [_TERM],
    "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": _TERM}],
}
_CONTAINER: Final = {
    "name": "main",
    "image": "web:1",
    "resources": {"requests": {"cpu": "1"}, "limits": {"memory": "1Gi"}},
    "ports": [{"hostPort": 80, "hostIP": "10.0.0.1", "protocol": "TCP"}],
}
POD: Final = pod_json(
    "odd",
    labels={"app": "web"},
    status={
        "conditions": [{"type": "PodResizePending", "status": "True", "reason": "Infeasible"}],
        "containerStatuses": [
            {"name": "main", "allocatedResources": {"cpu": "1"}, "resources": {"requests": {"cpu": "1"}}},
            {"name": "removed", "allocatedResources": {"cpu": "1"}, "state": {"running": {}}},
        ],
        "extraNodeAllocatableResources": [{"containerName": "", "requests": {"cpu": "1"}}],
        "resources": {"requests": {"cpu": "1"}},
        "allocatedResources": {"cpu": "1"},
        "nominatedNodeName": "n1",
    },
    containers=[_CONTAINER],
    initContainers=[{**_CONTAINER, "name": "side", "restartPolicy": "Always"}],
    resources={"requests": {"cpu": "2"}},
    overhead={"cpu": "10m"},
    priority=3,
    nodeSelector={"disk": "3"},
    affinity={
        "nodeAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [_NODE_TERM]},
            "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": _NODE_TERM}],
        },
        "podAffinity": _SIDE,
        "podAntiAffinity": _SIDE,
    },
    tolerations=[{"key": "a", "operator": "Equal", "value": "b", "effect": "NoSchedule"}],
    topologySpreadConstraints=[
        {
            "topologyKey": "zone",
            "maxSkew": 1,
            "minDomains": 2,
            "whenUnsatisfiable": when,
            "labelSelector": _SELECTOR,
            "matchLabelKeys": ["app"],
            "nodeAffinityPolicy": "Honor",
            "nodeTaintsPolicy": "Ignore",
        }
        for when in ("DoNotSchedule", "ScheduleAnyway")
    ],
    schedulingGates=[{"name": "wait"}],
    schedulingGroup={"podGroupName": "g"},
    resourceClaims=[{"name": "gpu", "resourceClaimName": "gpu"}],
    volumes=[
        {"name": "a", "persistentVolumeClaim": {"claimName": "a"}},
        {"name": "b", "ephemeral": {}},
        {"name": "c", "image": {"reference": "data:1"}},
        {"name": "d", "rbd": {}},
    ],
)
NODE: Final = node_json("odd", labels={"zone": "a", "disk": "3"}, unschedulable=False) | {
    "spec": {"taints": [{"key": "a", "value": "b", "effect": "NoSchedule"}], "unschedulable": False},
    "status": {
        "allocatable": {"cpu": "2", "memory": "8Gi", "pods": "9", "example.com/gpu": "1"},
        "images": [{"names": ["web:1"], "sizeBytes": 1_000_000_000}],
    },
}


def _paths(value: Any, at: Path = ()) -> Iterator[Path]:
    """Yield the path of every nested value, excluding the root."""
    entries = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for key, below in entries:
        yield (*at, key)
        yield from _paths(below, (*at, key))


def _with(whole: Json, path: Path, odd: Any) -> Json:
    changed = copy.deepcopy(whole)
    at: Any = changed
    for key in path[:-1]:
        at = at[key]
    at[path[-1]] = odd
    return changed


def _places(whole: Json) -> list[Path]:
    return [path for path in _paths(whole) if path[0] in ("spec", "status") or path[:2] == ("metadata", "labels")]


def _seen(kind: str, raw: Json) -> Item | Candidate | None:
    """Decode and translate an object. Return None if the decoder reports it as undecodable."""
    resources, undecodable = DECODER.decode_all(kind, [json.dumps(raw).encode()])
    if not resources:
        assert undecodable[0].fault
        return None
    found = KIND.decoding.translate(resources[0], monotonic=0.0, before=None)
    assert isinstance(found, Item | Candidate)
    return found


def _item(raw: Json) -> Item:
    found = _seen("Pod", raw)
    assert isinstance(found, Item)
    return found


@pytest.fixture(scope="module")
def state() -> ClusterState:
    """A state with two schedulable Nodes."""
    state = ClusterState()
    for name in ("n1", "n2"):
        node = _seen("Node", node_json(name, labels={"zone": name, "disk": "3"}))
        assert isinstance(node, Candidate)
        state.put_candidate(node, monotonic=0.0, wall=0)
    return state


def _decide(state: ClusterState, item: Item) -> int:
    """Filter and score all Nodes, and return the chosen row."""
    cycle = ENGINE.cycle(item, state.view(item))
    codes = cycle.filter()
    cycle.score(np.flatnonzero(codes == 0))
    row = ENGINE.decide(ENGINE.cycle(item, state.view(item))).row
    assert (row >= 0) == bool((codes == 0).any())
    return row


@pytest.mark.one_in(31)
@pytest.mark.parametrize("path", _places(POD), ids=lambda path: ".".join(map(str, path)))
def test_any_value_anywhere_in_a_pod(path: Path, state: ClusterState) -> None:
    """Nothing raises, every violation has a reason and a message, and the odd Pod does not block another Pod."""
    for odd in ODD:
        raw = _with(POD, path, odd)
        item = _seen("Pod", raw)
        if not isinstance(item, Item):
            continue
        fault = item.fault
        assert fault is None or (fault.reason and fault.message), f"{path} = {odd!r}"
        KIND.eligibility.ineligibility(item, wall=0, monotonic=0.0)
        KIND.eligibility.caveats(item, state.view(item), POD_PROFILE)
        _decide(state, item)
        state.put_item(replace(item, assigned_name="n1", stage=Stage.ACTIVE))
        assert _decide(state, OTHER) >= 0, f"{path} = {odd!r} keeps another Pod off every Node"
        state.remove_item(item.uid)


@pytest.mark.parametrize("path", _places(NODE), ids=lambda path: ".".join(map(str, path)))
def test_any_value_anywhere_in_a_node(path: Path, state: ClusterState) -> None:
    """Nothing raises, an invalid Node records its violation, and the other Nodes stay schedulable."""
    for odd in ODD:
        node = _seen("Node", _with(NODE, path, odd))
        if not isinstance(node, Candidate):
            continue
        fault = facts_of(node).fault
        assert (node.unavailable == Unavailable.INVALID_NODE) == (fault is not None)
        state.put_candidate(node, monotonic=0.0, wall=0)
        assert _decide(state, OTHER) >= 0, f"{path} = {odd!r} keeps Pods off the other Nodes"
        state.remove_candidate(node.uid)


OTHER: Final = _item(pod_json("other", labels={"app": "web"}))
