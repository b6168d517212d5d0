"""Random configuration files that kube-scheduler accepts, for the worlds of `testkit.oracle.pods`."""

import json
from collections.abc import Iterable
from random import Random
from typing import Final

from berth_server.config.file import Config
from berth_server.config.loading import parse_config
from berth_server.config.scheduler_file import parse_scheduler_config
from testkit.oracle.pods.random_terms import DISK, ZONE, choose_nodes
from testkit.oracle.pods.world import HOST, Json

_SCORES: Final = (
    *("TaintToleration", "NodeAffinity", "NodeResourcesFit", "PodTopologySpread", "InterPodAffinity"),
    "NodeResourcesBalancedAllocation",
)
"""ImageLocality is missing, so that it always runs: kube-scheduler stops at the first Node if nothing scores."""
_FILTERS: Final = (
    *("NodeUnschedulable", "TaintToleration", "NodeAffinity", "NodePorts", "NodeResourcesFit", "PodTopologySpread"),
    *("InterPodAffinity", "NodeDeclaredFeatures", "VolumeRestrictions", "NodeVolumeLimits", "VolumeZone"),
)
_RESOURCES: Final = ("cpu", "memory", "ephemeral-storage", "example.com/gpu", "example.com/absent", "pods")


def scheduler_config(*profiles: Json, **keys: object) -> Json:
    """Build a KubeSchedulerConfiguration."""
    kind = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
    return kind | {"profiles": list(profiles), **keys}


def config_of(*profiles: Json, own: str = "", **keys: object) -> Config:
    """Return Berth's configuration for kube-scheduler's profiles, and the text of its `own` file."""
    return parse_config(own, parse_scheduler_config(json.dumps(scheduler_config(*profiles, **keys)), "s.yaml"))


def random_profile(rng: Random, name: str) -> Json:
    """Return a profile that turns plugins off and on at several extension points, and sets their arguments."""
    plugins = {
        "multiPoint": {"enabled": _weighted(rng, _some(rng, _SCORES, 0.2)), "disabled": []},
        "filter": {"disabled": _named(_some(rng, _FILTERS, 0.12))},
        "score": {"enabled": _weighted(rng, _some(rng, _SCORES, 0.3)), "disabled": _named(_some(rng, _SCORES, 0.15))},
    }
    scored = {plugin["name"] for plugin in plugins["score"]["enabled"]}
    # A plugin that scores needs its preScore, which only multiPoint gives it here.
    unused = sorted({*_FILTERS, *_SCORES} - scored)
    plugins["multiPoint"]["disabled"] = _named(_some(rng, unused, 0.06))
    if rng.random() < 0.15:
        plugins["score"] = {"enabled": _weighted(rng, [*sorted(scored), "ImageLocality"]), "disabled": _named("*")}
    arguments = {
        "NodeResourcesFit": _fit(rng),
        "NodeResourcesBalancedAllocation": {"resources": _named(_some(rng, _RESOURCES, 0.6))},
        "NodeAffinity": {"addedAffinity": _node_affinity(rng)},
        "InterPodAffinity": {
            "hardPodAffinityWeight": rng.choice((0, 1, 40, 100)),
            "ignorePreferredTermsOfExistingPods": rng.random() < 0.5,
        },
        "PodTopologySpread": {"defaultingType": "List", "defaultConstraints": _default_constraints(rng)},
    }
    given = [{"name": plugin, "args": args} for plugin, args in arguments.items() if rng.random() < 0.7]
    return {"schedulerName": name, "plugins": plugins, "pluginConfig": given}


def _some(rng: Random, names: Iterable[str], chance: float) -> list[str]:
    return [name for name in names if rng.random() < chance]


def _named(names: Iterable[str]) -> list[Json]:
    return [{"name": name} for name in names]


def _weighted(rng: Random, names: Iterable[str]) -> list[Json]:
    return [{"name": name} | rng.choice(({}, {"weight": 0}, {"weight": 2}, {"weight": 17})) for name in names]


def _fit(rng: Random) -> Json:
    strategy: Json = {
        "type": rng.choice(("LeastAllocated", "MostAllocated", "RequestedToCapacityRatio")),
        "resources": _weighted(rng, _some(rng, _RESOURCES, 0.6)),
    }
    if strategy["type"] == "RequestedToCapacityRatio":
        points = sorted(rng.sample((0, 7, 30, 55, 90, 100), rng.randint(1, 4)))
        shape = [{"utilization": point, "score": rng.randint(0, 10)} for point in points]
        strategy["requestedToCapacityRatio"] = {"shape": shape}
    ignored = ({}, {}, {"ignoredResources": ["example.com/gpu", "cpu"]}, {"ignoredResourceGroups": ["example.com"]})
    return {"scoringStrategy": strategy, **rng.choice(ignored)}


def _node_affinity(rng: Random) -> Json:
    spec: Json = {"affinity": {}}
    choose_nodes(rng, spec)
    return dict(spec["affinity"].get("nodeAffinity", {}))


def _default_constraints(rng: Random) -> list[Json]:
    return [
        {"topologyKey": key, "maxSkew": rng.randint(1, 2), "whenUnsatisfiable": action}
        for key in (HOST, ZONE, DISK)
        for action in ("DoNotSchedule", "ScheduleAnyway")
        if rng.random() < 0.25
    ]
