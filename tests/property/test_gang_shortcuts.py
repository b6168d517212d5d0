"""Beside gangs that wait, the shortcuts of an evaluation give the placements of the plain computation.

The plain computation tries each member in each domain, adds up every steering cost with all conflicts, and asks about
each member whether a filter refuses it.
"""

from collections import Counter
from random import Random

import pytest

from berth_server.framework.steering import Steering
from berth_server.groups.algorithm import greedy
from berth_server.groups.algorithm.context import PlacementContext, never
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.tree import pending_members
from berth_server.objects.item import Item
from berth_server.placement.groups.rejections import blocking_refusals
from berth_server.placement.groups.trees import Trees
from berth_server.placement.queueing.usable_candidates import tree_of
from berth_server.placement.standing.partial_fit import find_partial_fit
from berth_server.placement.standing.recipients import Recipient
from berth_server.placement.standing.records import uid_pairs
from testkit.groups.group_objects import RACK
from testkit.groups.training import TrainingJob
from testkit.property.group_worlds import no_shapes, where
from testkit.property.training_worlds import busy_cluster, odd_job
from testkit.sampling import sampled


def take_no_shortcuts(patch):
    sum_costs = PlacementContext.steering_cost
    costs = Steering.costs

    def whole_sum(self, placed, *, of_domain=False, **_):
        return sum_costs(self, placed, of_domain=of_domain)

    patch.setattr(greedy, "classes_of", no_shapes)
    patch.setattr(PlacementContext, "steering_cost", whole_sum)
    patch.setattr(Steering, "costs", lambda self, **_: costs(self))
    patch.setattr(Item, "has_claims", True)


def new_jobs(rng):
    """Return odd jobs, gangs of equal members, and a gang of which one member has lost its claim."""
    things = [thing for number in range(2) for thing in odd_job(rng, f"odd{number}", claims=False)]
    for number in range(4):
        members = [rng.choice((1, 2, 4, 8))] * rng.randint(2, 12)
        key, rule = rng.choice(("", RACK)), rng.choice(("", "", "apart"))
        things += TrainingJob(f"even{number}", [members], key, priority=rng.choice((0, 10)), rule=rule, age=0).objects()
    with_claims = TrainingJob("lost", [[1] * 3], claims=True).objects()
    with_claims.remove(rng.choice([thing for thing in with_claims if thing["kind"] == "ResourceClaim"]))
    return things + with_claims


async def decisions(reader, entry, tree):
    recipient = Recipient(entry, reader.state.groups.get(entry.uid), tree, pending_members(tree))
    return {
        "refused": await blocking_refusals(reader, tree, "", never),
        "partial fit": uid_pairs(await find_partial_fit(reader, recipient, frozenset(), never)),
        "unsteered": where(await evaluate(Trees(reader).context(""), tree, search=False, skip=True, steer=False)),
        "steered": where(await evaluate(Trees(reader).context(""), tree, search=False, skip=True)),
    }


@pytest.mark.costly
@pytest.mark.parametrize("chunk", sampled(range(3), 1))
async def test_shortcuts_change_no_placement(seed, chunk):
    seen = Counter()
    for number in range(20 * chunk, 20 * chunk + 20):
        rng = Random(1000 * seed + number)
        harness = await busy_cluster(rng, claims=False)
        harness.api.load(new_jobs(rng))
        harness.pump()
        service = harness.service
        service.run_due_timers()
        for entry in service.queue.all_entries():
            tree = tree_of(service.reader, entry)
            if tree is None:
                continue
            got = await decisions(service.reader, entry, tree)
            with pytest.MonkeyPatch.context() as patch:
                take_no_shortcuts(patch)
                assert got == await decisions(service.reader, entry, tree), f"world {number}: {entry.uid}"
            seen.update({name: bool(value) for name, value in got.items()})
            seen.update({"beside reservations": bool(got["steered"] and service.state.kept_places.all_standings)})
        harness.kill()
    assert min(seen.values()) >= 1, seen
