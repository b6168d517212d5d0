"""The choice of victims in small cases. tests/property/test_preemption.py has the recorded and the random worlds."""

import gzip
import json
from pathlib import Path

import pytest

from testkit.builders import metadata
from testkit.pods import node_json, pod_json
from testkit.preemption import World

WORLDS = json.loads(gzip.decompress((Path(__file__).parents[3] / "vectors/preemption.json.gz").read_bytes()))


def names(choice):
    return {f"{item.namespace}/{item.name}" for unit in choice.victims for item in unit.items}


async def test_pods_with_anti_affinity_to_the_gang_are_not_spared():
    """In world 044 the gang can start once the victims are gone."""
    world = World(WORLDS["044"]["objects"])
    choice = await world.choose(**WORLDS["044"]["preemptor"])
    for unit in choice.victims:
        for item in unit.items:
            world.state.remove_item(item.uid)
    assert _fits(world, (), [(each.item, each.candidate) for each in choice.placed])


async def test_a_terminating_pod_is_awaited_instead_of_a_victim():
    objects = [node_json("n1"), node_json("n2"), pod_json("job", cpu="2", priority=9)]
    objects += [pod_json("low", cpu="2", on="n1"), pod_json("going", cpu="2", on="n2", priority=5, terminating=True)]
    choice = await World(objects).choose("Pod", "ns", "job")
    assert (names(choice), [each.name for each in choice.awaited]) == (set(), ["going"])
    assert names(await World(objects).choose("Pod", "ns", "job", stuck={"ns/going"})) == {"ns/low"}


@pytest.mark.parametrize(("hard", "victims"), [(False, {"ns/low"}), (True, None)], ids=["soft", "hard"])
async def test_a_budget_forbids_an_eviction_only_if_it_is_hard(hard, victims):
    budget = {"kind": "PodDisruptionBudget", "metadata": metadata("b", "ns", "b", 1), "spec": {"selector": {}}}
    objects = [node_json(), pod_json("job", cpu="2", priority=9), pod_json("low", cpu="2", on="n1"), budget]
    choice = await World(objects).choose("Pod", "ns", "job", hard_budgets=hard)
    assert (choice and names(choice)) == victims


def _fits(world, gone, placement):
    context = world.context()
    for item in gone:
        context.trial.remove(item.uid)
    for item, candidate in placement:
        cycle = context.cycle(item)
        if cycle.filter_one(cycle.view.columns.row_of_uid[candidate]):
            return False
        context.trial.place(item, candidate)
    return True
