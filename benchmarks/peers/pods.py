"""The cases with plain Pods, spreading, anti-affinity and gangs. All have 1,000 Nodes."""

from collections.abc import Callable, Mapping
from typing import Final

from benchmarks.peers.case import HOST, RACK, ZONE, Case, World, gang, nodes, pod, scaled
from testkit.cluster.api import JSON

Rule = Callable[[JSON], JSON]
"""Returns fields of a Pod's spec, given a selector of the Pods of its app."""


def _spread(selector: JSON) -> JSON:
    constraint = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector}
    return {"topologySpreadConstraints": [constraint]}


def apart(selector: JSON) -> JSON:
    """Return the required anti-affinity that allows one of the selected Pods on each Node."""
    terms = [{"topologyKey": HOST, "labelSelector": selector}]
    return {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}}


def _preferably_apart(selector: JSON) -> JSON:
    terms = [{"weight": 100, "podAffinityTerm": {"topologyKey": HOST, "labelSelector": selector}}]
    return {"affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}}}


def _different(scale: float) -> World:
    requests = ({"cpu": f"{100 + number}m", "memory": f"{64 + number}Mi"} for number in range(scaled(2000, scale)))
    return World(nodes(), [pod("app", number, each) for number, each in enumerate(requests)])


def apps(count: int, size: int, rule: Rule = lambda _: {}, key: str | None = None) -> Callable[[float], World]:
    """Return a builder of `count` apps of `size` Pods. With a `key`, each is a gang; "" means no topology."""

    def world(scale: float) -> World:
        groups, pods = [], []
        for name in (f"a{number}" for number in range(scaled(count, scale))):
            spec = rule({"matchLabels": {"app": name}})
            if key is not None:
                groups.append(gang(name, size, key))
                spec["schedulingGroup"] = {"podGroupName": name}
            pods += [pod(name, number, **spec) for number in range(size)]
        return World([*nodes(), *groups], pods)

    return world


def _valid(*, key: str = "", one_per_node: bool = False) -> Callable[[Mapping[str, str]], None]:
    def check(placed: Mapping[str, str]) -> None:
        pairs = {(name.partition("-")[0], node) for name, node in placed.items()}
        assert not one_per_node or len(pairs) == len(placed), "two Pods of an app share a Node"
        if key:
            domains = {(app, node.split("-")[key == RACK]) for app, node in pairs}
            assert len(domains) == len({app for app, _ in pairs}), "a gang spans two domains"

    return check


PLAIN: Final = Case("plain", "2,000 plain Pods", apps(20, 100))
CASES: Final = (
    PLAIN,
    Case("different", "2,000 Pods, all with different requests", _different),
    Case("spread", "20 apps of 100, spread over zones", apps(20, 100, _spread)),
    Case("apart", "200 apps of 10, required anti-affinity", apps(200, 10, apart), check=_valid(one_per_node=True)),
    Case("preferred", "200 apps of 10, preferred anti-affinity", apps(200, 10, _preferably_apart)),
    Case("gangs", "20 gangs of 100", apps(20, 100, key="")),
    Case("racks", "4 gangs of 500, each in a rack", apps(4, 500, key=RACK), rate=8, check=_valid(key=RACK)),
    Case(
        "racks-apart",
        "40 gangs of 16, each in a rack, one member per Node",
        apps(40, 16, apart, RACK),
        rate=8,
        check=_valid(key=RACK, one_per_node=True),
    ),
    Case(
        "zones-apart",
        "8 gangs of 96, each in a zone, one member per Node",
        apps(8, 96, apart, ZONE),
        rate=5,
        check=_valid(key=ZONE, one_per_node=True),
    ),
)
