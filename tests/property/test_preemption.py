"""Previews against kube-scheduler's recorded verdicts, and against exhaustive search on random worlds.

`test_budgets.py` checks that a gang breaks a budget only if an exhaustive search finds no other way. Set
`BERTH_PREEMPTION_WORLDS` to try more worlds.

To find out whether a part of the search is still needed, switch it off, and compare costs and CPU times on these
worlds. Keep three parts even if that shows no gain, because each guarantees something:

- The search also tries kube-scheduler's victims for a single Pod, so on that Node its choice never costs more.
- It treats equal replicas as interchangeable, so it evicts the replica that started last.
- It samples 100 Nodes, so it ends soon even if thousands of Nodes could win.
"""

import gzip
import json
import os
from pathlib import Path
from random import Random

import pytest

from berth_server.api.preemption import PreviewOutcome, PreviewRequest
from berth_server.api.requests import ExistingItem, GroupRef
from testkit.cli import berth
from testkit.groups.group_objects import stage
from testkit.oracle.preemption import Cluster, name_of
from testkit.property.preemption_worlds import RandomWorld, WorldOfGangs

RECORDED = json.loads(gzip.decompress((Path(__file__).parents[1] / "vectors/preemption.json.gz").read_bytes()))
WORLDS = int(os.environ.get("BERTH_PREEMPTION_WORLDS", "25"))


def previewed_by_the_cli(folder, objects, kind, namespace, name):
    path = folder / "cluster.json"
    path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    subject = f"{'pod' if kind == 'Pod' else 'group'}/{name}"
    patient = "--timeout", "10m"  # at the low priority of `make test-computing`, a call may get almost no CPU time
    done = berth("preempt", subject, "-n", namespace, "--dry-run", "-o", "json", "--cluster", str(path), *patient)
    assert done.exit_code in (0, 3), done.output
    return json.loads(done.stdout)


@pytest.mark.slow
def test_recorded_worlds_through_the_cli(tmp_path):
    """Never a higher cost than kube-scheduler's, the optimum in 90 %, and no victim if it must not or cannot help."""
    worse, missed, known = [], [], 0
    for number, recorded in RECORDED.items():
        cluster = Cluster(recorded["objects"], **recorded["preemptor"])
        answer = previewed_by_the_cli(tmp_path, recorded["objects"], **recorded["preemptor"])
        victims = [name_of(each) for each in answer["victims"]]
        if recorded["description"].startswith(("never", "hopeless")):
            assert (victims, answer["outcome"]) == ([], "PREEMPTION_OUTCOME_UNSCHEDULABLE"), number
            continue
        cluster.units_of(victims)
        assert cluster.fits(victims, {name_of(each): each["candidate"] for each in answer["placements"]}), number
        assert len(answer["placements"]) >= len(recorded["nominated"]), number
        cost = cluster.cost(victims)
        assert answer.get("budgetViolations", 0) == cost[0], number
        # In world 044, kube-scheduler's victims do not let the gang start.
        if recorded["deterministic"] and number != "044" and cost > cluster.cost(recorded["victims"]):
            worse.append((number, cost, cluster.cost(recorded["victims"])))
        if "optimum" in recorded:
            known += 1
            # The record has the fewest evictions. Other victims may stop fewer Pods.
            to_match = cluster.cost(recorded["optimum"]["cheapest"]["victims"])
            if cost > to_match:
                missed.append((number, cost, to_match))
    print(f"{len(RECORDED)} worlds; the optimum in {known - len(missed)} of {known}")  # noqa: T201
    assert not worse
    assert len(missed) <= known // 10, missed


async def previewed(world):
    """Return the victims and the placement, or None if the preemptor gets no capacity."""
    what = ExistingItem("Pod", "ns", "job") if world.kind == "Pod" else GroupRef(world.kind, "ns", "job")
    harness = await stage(*world.objects)
    answer = await harness.inspector.preview_preemption(PreviewRequest(what))
    victims = {f"{each.namespace}/{each.name}" for each in answer.evictions.victims}
    if answer.outcome is PreviewOutcome.UNSCHEDULABLE:
        assert not victims
        assert answer.reason in ("NotHelpful", "NoLowerPriority")
        return None
    return victims, {f"{each.namespace}/{each.name}": each.candidate for each in answer.placements}


@pytest.mark.one_in(2)
@pytest.mark.parametrize(
    ("build", "nodes", "rules"),
    [
        pytest.param(RandomWorld, 3, False, id="requests"),
        pytest.param(RandomWorld, 3, True, id="affinity-spread-ports"),
        pytest.param(WorldOfGangs, 4, False, id="gangs"),
    ],
)
async def test_random_worlds_against_exhaustive_search(seed, build, nodes, rules):
    """No eviction is in vain, needless, of equal priority, or of a part of an `all` unit. Most costs are optimal."""
    evicting, missed = 0, []
    for number in range(WORLDS):
        world = build(Random(f"{seed}/{number}"), nodes=nodes, workloads=7, members=3, rules=rules)
        cluster = Cluster(world.objects, world.kind, "ns", "job")
        found, best = await previewed(world), cluster.cheapest(cluster.members)
        evicting += best is not None and best[2] > 0
        if found is not None:
            victims, placement = found
            assert sorted(placement) == sorted(cluster.members), number
            assert cluster.fits(victims, placement), f"{number}: evicts in vain"
            for unit in cluster.units_of(victims):
                assert not cluster.can_place(victims - unit, cluster.members), f"{number}: {set(unit)} is needless"
        if (found and cluster.cost(found[0])) != best:
            missed.append((number, found and cluster.cost(found[0]), best))
    print(f"{evicting} of {WORLDS} worlds need victims; not optimal: {missed}")  # noqa: T201
    assert evicting >= WORLDS // 5
    assert len(missed) <= (evicting // 10 if rules else 0), missed
