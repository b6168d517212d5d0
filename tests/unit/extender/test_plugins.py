"""The extender runs the custom plugins of a profile, and no built-in ones."""

import pytest

from berth.plugins import Filter, Reads, Score
from berth_server.api.errors import PlacementError
from berth_server.app.extender_config import SchedulerSide, scheduler_configuration
from berth_server.config.addresses import TcpAddress
from berth_server.config.loading import parse_config
from berth_server.config.settings import Settings
from berth_server.placement.extender.checks import UNKNOWN
from testkit.calls.extender import Rig, theirs
from testkit.plugins.staging import add_metadata, installed, stage
from testkit.pods import node_json

REJECTED = "node(s) were rejected by Berth's plugin SameTier (OtherTier)"


class SameTier(Filter):
    reasons = ("OtherTier",)
    reads = Reads(item_annotations=["tier"], candidate_labels=["tier"])

    def filter(self, item, candidate):
        return None if item.annotations["tier"] == candidate.labels["tier"] else "OtherTier"


class Rated(Score):
    reads = Reads(candidate_labels=["rating"])

    def score(self, item, candidate):
        return int(candidate.labels["rating"])


class Zero(Score):
    def score(self, item, candidate):
        return 0


def rated_node(name, tier="gold", rating=0, **more):
    return node_json(name, labels={"tier": tier, "rating": str(rating)}, **more)


def gold():
    return add_metadata(theirs(), annotations={"tier": "gold"})


async def test_a_filter_applies_in_filter_preempt_and_bind():
    """The Pod is not in the view at first. A built-in filter would reject the cordoned Node."""
    rig = Rig(await stage([SameTier], rated_node("n1", "silver"), rated_node("n2", unschedulable=True)))
    rig.harness.put(gold())
    assert rig.filter("n2", "n1", "new") == {"n1": REJECTED, "new": UNKNOWN}
    assert rig.extender.preempt(rig.manifest(), {"n1": [], "n2": []}) == ["n2"]
    rig.harness.pump()
    with pytest.raises(PlacementError, match="OtherTier"):
        await rig.bind("n1")


@pytest.mark.parametrize("offered", [pytest.param("n1", id="relabelled"), pytest.param("new", id="added")])
async def test_a_pod_is_woken_when_the_view_catches_up(offered):
    rig = Rig(await stage([SameTier], rated_node("n1", "silver"), gold()))
    async with rig.waking():
        assert rig.filter(offered)
        assert not await rig.is_woken()
        await rig.harness.label("Node", "n1", "", tier="gold")
        rig.harness.put(rated_node("new"))
        assert await rig.is_woken()


async def test_a_plugin_that_raises_is_named():
    rig = Rig(await stage([SameTier], rated_node("n1"), theirs()))
    with pytest.raises(PlacementError, match="Pod ns/p cannot be evaluated: plugin SameTier"):
        rig.filter("n1")


async def test_scores_are_weighted_as_in_berth():
    """kube-scheduler adds score * weight * 10, so a rating of 100 at weight 4 adds 8 * 5 * 10."""
    nodes = rated_node("n1", rating=100), rated_node("n2", rating=20), rated_node("n3")
    rig = Rig(await stage([Rated, Zero], *nodes, theirs(), Rated={"weight": 4}))
    assert rig.extender.prioritize(rig.manifest(), ["n2", "new", "n1", "n3"]) == [2, 0, 8, 0]
    config = parse_config("profiles: [{name: default}, {name: own, plugins: {Rated: {weight: 4}, Zero: {}}}]")
    settings = Settings(extender_listen=TcpAddress("127.0.0.1", 8888), extender_profile="own")
    with installed(Rated, Zero):
        extender, _ = scheduler_configuration(settings, config, SchedulerSide())["extenders"]
    assert (extender["prioritizeVerb"], extender["weight"]) == ("prioritize", 5)
