"""The cases that differ in the spec of their Pods: lone Pods, and gangs."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from benchmarks.peers.case import HOST, RACK, ZONE, Case, World, gang, member, nodes, pod, scaled, with_system_pods
from testkit.cluster.api import JSON

GANG_NODES: Final = 1000
"""On more Nodes, kube-scheduler needs minutes for each round with topology."""
_DAEMON_TOLERATIONS: Final = [
    {"key": f"node.kubernetes.io/{key}", "operator": "Exists"}
    for key in ("not-ready", "unreachable", "disk-pressure", "memory-pressure", "pid-pressure", "unschedulable")
]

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


def _different(node_count: int, scale: float) -> World:
    requests = ({"cpu": f"{100 + number}m", "memory": f"{64 + number}Mi"} for number in range(scaled(2000, scale)))
    return World(nodes(node_count), [pod("app", number, each) for number, each in enumerate(requests)])


def _daemons(node_count: int, scale: float) -> World:
    """Return the Pods as the DaemonSet controller creates them: each names its Node."""
    cluster, daemons = nodes(node_count), []
    for number, node in enumerate(cluster[: scaled(node_count, scale)]):
        named = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node["metadata"]["name"]]}]}
        affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [named]}}}
        daemons.append(pod("daemon", number, affinity=affinity, tolerations=_DAEMON_TOLERATIONS))
    return World(cluster, daemons)


def _ports(node_count: int, scale: float) -> World:
    servers = [pod("server", number) for number in range(min(scaled(1000, scale), node_count))]
    for server in servers:
        server["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]
    return World(nodes(node_count), servers)


def apps(
    count: int, size: int, rule: Rule = lambda _: {}, key: str | None = None, node_count: int = GANG_NODES
) -> Callable[[float], World]:
    """Return a builder of `count` apps of `size` Pods. With a `key`, each is a gang; "" means no topology."""

    def world(scale: float) -> World:
        groups, pods = [], []
        for name in (f"a{number}" for number in range(scaled(count, scale))):
            spec = rule({"matchLabels": {"app": name}})
            if key is not None:
                groups.append(gang(name, size, key))
            build = pod if key is None else member
            pods += [build(name, number, **spec) for number in range(size)]
        built = World([*nodes(node_count), *groups], pods)
        return with_system_pods(built) if groups else built

    return world


def _valid(*, key: str = "", one_per_node: bool = False) -> Callable[[Mapping[str, str]], None]:
    def check(placed: Mapping[str, str]) -> None:
        pairs = {(name.partition("-")[0], node) for name, node in placed.items()}
        assert not one_per_node or len(pairs) == len(placed), "two Pods of an app share a Node"
        if key:
            domains = {(app, node.split("-")[key == RACK]) for app, node in pairs}
            assert len(domains) == len({app for app, _ in pairs}), "a gang spans two domains"

    return check


def plain(node_count: int) -> Callable[[float], World]:
    """Return a builder of 2,000 Pods that only request cpu."""
    return apps(20, 100, node_count=node_count)


def lone_cases(node_count: int) -> tuple[Case, ...]:
    """Return the cases without groups."""
    lone, one_per_node = partial(apps, node_count=node_count), _valid(one_per_node=True)
    return (
        Case("plain", "2,000 plain Pods", plain(node_count)),
        Case("different", "2,000 Pods, all with different requests", partial(_different, node_count)),
        Case("daemons", "a DaemonSet's Pods", partial(_daemons, node_count), check=one_per_node),
        Case("ports", "1,000 Pods with the same host port", partial(_ports, node_count), check=one_per_node),
        Case("spread", "20 apps of 100, spread over zones", lone(20, 100, _spread)),
        Case("apart", "200 apps of 10, required anti-affinity", lone(200, 10, apart), check=one_per_node),
        Case("preferred", "200 apps of 10, preferred anti-affinity", lone(200, 10, _preferably_apart)),
    )


GANG_CASES: Final = (
    Case("gangs", "20 gangs of 100", apps(20, 100, key="")),
    Case("racks", "4 gangs of 500, each in a rack", apps(4, 500, key=RACK), check=_valid(key=RACK)),
    Case(
        "racks-apart",
        "40 gangs of 16, each in a rack, one member per Node",
        apps(40, 16, apart, RACK),
        check=_valid(key=RACK, one_per_node=True),
    ),
    Case(
        "zones-apart",
        "8 gangs of 96, each in a zone, one member per Node",
        apps(8, 96, apart, ZONE),
        check=_valid(key=ZONE, one_per_node=True),
    ),
)
