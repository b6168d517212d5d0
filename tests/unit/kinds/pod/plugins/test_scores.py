"""Node scores that the randomized tests do not reach: other strategies and huge quantities."""

import math
import random
from functools import reduce
from operator import add

import numpy as np
import pytest

from berth_server.config.file import PluginConfig
from berth_server.framework.engine import Engine
from berth_server.framework.profile import build
from berth_server.kinds.pod.plugins import PLUGINS
from berth_server.kinds.pod.plugins.node_resources_balanced import _balance
from berth_server.kinds.pod.plugins.usage import Capacities
from testkit.objects.decoded import node, pod, state_of


@pytest.mark.parametrize(
    ("strategy", "want_score"),
    [
        pytest.param("LeastAllocated", (75 + 97) // 2, id="least"),
        pytest.param("MostAllocated", (25 + 2) // 2, id="most"),
        pytest.param("RequestedToCapacityRatio", 14, id="ratio, rounded half up"),
    ],
)
@pytest.mark.parametrize("scale", ["", "Gi", "Pi"])
def test_a_strategy_scores_what_would_be_used(strategy: str, want_score: int, scale: str) -> None:
    """The Pod uses 1 of 4 cores and 200 MiB of 8 GiB. Quantities too large for float64 give the same score."""
    room = {"cpu": f"4{scale}", "memory": "8Gi"}
    choice = PluginConfig("NodeResourcesFit", arguments={"scoringStrategy": strategy})
    profile = build("default", (choice,), PLUGINS)
    state, item = state_of(node("n1", room=room)), pod(cpu=f"1{scale}")
    cycle = Engine(profile).cycle(item, state.view(item))
    plugins = [plugin.NAME for plugin, _ in profile.scores]

    assert cycle.raw(0)[plugins.index("NodeResourcesFit")] == want_score


def balance_of_kube_scheduler(usage, capacity):
    shares = [min(used / total, 1.0) for used, total in zip(usage, capacity, strict=True) if total]
    if len(shares) <= 2:
        return int((1 - (max(shares, default=0) - min(shares, default=0)) / 2) * 100)
    mean = reduce(add, shares) / len(shares)  # `sum` would compensate for rounding
    return int((1 - math.sqrt(reduce(add, [(share - mean) * (share - mean) for share in shares]) / len(shares))) * 100)


@pytest.mark.parametrize("resources", [1, 2, 3, 5, 9])
def test_the_balance_rounds_as_in_kube_scheduler_also_where_nodes_lack_resources(resources) -> None:
    rng = random.Random(resources)
    capacity = np.array([rng.choices([0, 10, 20], k=5000) for _ in range(resources)])
    usage = np.array([rng.choices([0, 2, 5, 10, 20], k=5000) for _ in range(resources)])
    capacities = Capacities(capacity, np.where(capacity == 0, np.inf, capacity), (capacity == 0).astype(float))

    (got,) = _balance(np.array([usage], float), capacities, slice(None))

    assert got.tolist() == list(map(balance_of_kube_scheduler, usage.T.tolist(), capacity.T.tolist()))


def test_a_pod_that_asks_for_nothing_has_no_balance() -> None:
    """kube-scheduler skips this score, so that such Pods do not pile up on one Node."""
    state, item = state_of(node("n1")), pod(containers=[{"name": "main"}])
    profile = build("default", (), PLUGINS)
    plugins = [plugin.NAME for plugin, _ in profile.scores]

    found = Engine(profile).cycle(item, state.view(item)).raw(0)

    assert found[plugins.index("NodeResourcesBalancedAllocation")] == 0


@pytest.mark.parametrize(
    ("keys", "want_counts"),
    [
        pytest.param(["zone"], [3, 3, 1, 0], id="zones, and a Node without one"),
        pytest.param(["kubernetes.io/hostname"], [2, 1, 1, 1], id="hosts"),
        pytest.param(["zone", "kubernetes.io/hostname"], [5, 4, 2, 1], id="both"),
    ],
)
def test_the_raw_score_of_spreading_counts_the_matching_pods_in_a_nodes_domains(keys, want_counts) -> None:
    nodes = [node(name, labels={"zone": name[0]}) for name in ("a1", "a2", "b1")] + [node("bare")]
    running = [pod(f"web-{number}", on=name) for number, name in enumerate(["a1", "a1", "a2", "b1", "bare"])]
    soft = {"maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": {"matchLabels": {"app": "web"}}}
    item = pod(topologySpreadConstraints=[soft | {"topologyKey": key} for key in keys])
    profile = build("default", (), PLUGINS)
    cycle = Engine(profile).cycle(item, state_of(*nodes, *running).view(item))
    position = [plugin.NAME for plugin, _ in profile.scores].index("PodTopologySpread")

    assert [cycle.raw(row)[position] for row in range(len(nodes))] == want_counts
