"""The case with dynamic resource allocation."""

from collections import Counter
from collections.abc import Mapping
from typing import Final

from benchmarks.peers.case import NAMESPACE, Case, World, nodes, pod, scaled
from benchmarks.peers.schedulers import CONFIG
from testkit.cluster.api import JSON
from testkit.objects.devices import device_claim, device_class, device_slice, uses

_PER_NODE: Final = 8


def _new(raw: JSON) -> JSON:
    return raw | {
        "metadata": {key: value for key, value in raw["metadata"].items() if key in ("name", "namespace") and value}
    }


def _slice(node: str) -> JSON:
    found = device_slice(node, _PER_NODE, capacity={"memory": {"value": "80Gi"}})
    for device in found["spec"]["devices"]:
        device["attributes"] = {"model": {"string": "large"}, "uuid": {"string": f"{node}-{device['name']}"}}
    return found


def _world(scale: float) -> World:
    cluster, numbers = nodes(500), range(scaled(1000, scale))
    slices = [_slice(each["metadata"]["name"]) for each in cluster]
    claims = [device_claim(f"gpu-{number}", namespace=NAMESPACE) for number in numbers]
    pods = [pod("app", number, resourceClaims=uses(f"gpu-{number}")) for number in numbers]
    return World([*cluster, *map(_new, (device_class(), *slices, *claims))], pods)


def _check(placed: Mapping[str, str]) -> None:
    assert max(Counter(placed.values()).values()) <= _PER_NODE, "a Node has more Pods than devices"


CASES: Final = (
    Case(
        "devices",
        "1,000 Pods with one device each, on 500 Nodes of 8 devices",
        _world,
        config={"kinds": {"pod": {**CONFIG["kinds"]["pod"], "allocateDevices": True}}},
        check=_check,
    ),
)
