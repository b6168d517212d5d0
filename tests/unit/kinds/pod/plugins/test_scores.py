"""Node scores that the randomized tests do not reach: other strategies and huge quantities."""

import pytest

from berth_server.config.file import PluginConfig
from berth_server.framework.engine import Engine
from berth_server.framework.profile import build
from berth_server.kinds.pod.plugins import PLUGINS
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


def test_a_pod_that_asks_for_nothing_has_no_balance() -> None:
    """kube-scheduler skips this score, so that such Pods do not pile up on one Node."""
    state, item = state_of(node("n1")), pod(containers=[{"name": "main"}])
    profile = build("default", (), PLUGINS)
    plugins = [plugin.NAME for plugin, _ in profile.scores]

    found = Engine(profile).cycle(item, state.view(item)).raw(0)

    assert found[plugins.index("NodeResourcesBalancedAllocation")] == 0
