"""On 500 random worlds, Simulate changes nothing and predicts what the driver does with the same submissions."""

from collections import Counter
from collections.abc import Callable
from copy import deepcopy
from random import Random

import pytest

import berth
from berth import whatif
from berth.v1.simulation_pb2 import ClusterChange
from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from testkit.builders import Json, run, runtime_pod
from testkit.calls.simulating import observable, placements, simulate
from testkit.groups.group_objects import FOLLOWED
from testkit.harness import Harness, new_metrics
from testkit.kinds import pod_kind
from testkit.pods import ENGINES, POD_PROFILE, SCHEDULING
from testkit.property.simulation_worlds import Scenario, Submission, change, of_groups, of_pods, of_runs

KINDS = Kinds([run_kind(), pod_kind(SCHEDULING)], FOLLOWED)
METRICS = new_metrics(KINDS, POD_PROFILE)
BYSTANDERS = (
    runtime_pod(namespace="aside"),
    run("held", namespace="aside"),
    run("waits", namespace="aside", runtime="none"),
)
"""These provide a reservation and a queue entry that Simulate must not disturb."""


@pytest.mark.slow
@pytest.mark.parametrize(("make", "worlds"), [(of_runs, 150), (of_pods, 175), (of_groups, 175)])
async def test_simulate_equals_reality(make: Callable[[Random], Scenario], worlds: int, seed: int) -> None:
    """Both place the same number of copies on the same candidates, with and without changes to the cluster."""
    seen: Counter[bool] = Counter()
    for number in range(worlds):
        rng = Random(f"{seed}/{make.__name__}/{number}")
        scenario = make(rng)
        harness = await _started(scenario)
        changed, changes = _changed(rng, scenario, harness)
        subjects = [submission(f"s{index}") for index, (submission, _) in enumerate(scenario.steps)]
        steps = [
            whatif.step(berth.inline_group(*each) if len(each) > 1 else each[0], count)
            for each, (_, count) in zip(subjects, scenario.steps, strict=True)
        ]

        before = observable(harness)
        results = await simulate(harness, *steps, changes=changes)
        assert observable(harness) == before, f"world {number}"

        await _replace(harness, scenario.objects, changed)
        for index, ((submission, count), result) in enumerate(zip(scenario.steps, results, strict=True)):
            want = await _submit(harness, submission, f"s{index}", 1000 if count == "max" else count or 1)
            assert (result.placed, placements(result)) == want, f"world {number}, step {index}"
            seen[result.fits] += 1
        harness.kill()
    assert min(seen[True], seen[False]) > worlds / 10, seen


async def _started(scenario: Scenario) -> Harness:
    harness = await Harness(
        *scenario.objects,
        *BYSTANDERS,
        kinds=KINDS,
        engines=ENGINES,
        metrics=METRICS,
        frozen_at=scenario.now,
        wall=scenario.now,
    ).start()
    await harness.plan("held", namespace="aside", owner="somebody")
    await harness.drive()
    return harness


def _changed(rng: Random, scenario: Scenario, harness: Harness) -> tuple[list[Json], list[ClusterChange]]:
    known, objects = harness.service.state.candidates.values(), deepcopy(scenario.objects)
    usable = {each.uid for each in known if each.pool.kind == scenario.kind and each.capacity is not None}
    candidates = [each for each in objects if each["metadata"].get("uid") in usable]
    picked = rng.sample(candidates, min(len(candidates), rng.randint(0, 3)))
    return objects, [change(rng, scenario, objects, each) for each in picked]


async def _replace(harness: Harness, old: list[Json], new: list[Json]) -> None:
    for each in old:
        if each not in new:
            await harness.delete(each["kind"], each["metadata"]["name"], each["metadata"].get("namespace") or "")
    harness.api.load(each for each in new if each not in old)
    harness.pump()


async def _submit(harness: Harness, submission: Submission, name: str, count: int) -> tuple[int, dict[str, int]]:
    """Create copies until one stays pending. Pending items are deleted, because a simulation tries each step once."""
    found: Counter[str] = Counter()
    for number in range(count):
        before, objects = found.total(), submission(f"{name}-{number}")
        harness.api.load(objects)
        harness.pump()
        await harness.drive()
        await harness.rest()  # a bind goes on in the background if it moves a workspace
        await harness.drive()
        for each in (each for each in objects if each["kind"] in ("Run", "Pod")):
            ref = harness.ref(each["kind"], each["metadata"]["name"], each["metadata"]["namespace"])
            match harness.api.get(ref):
                case {"status": {"assignedPod": str(where)}} | {"spec": {"nodeName": str(where)}} if where:
                    found[where] += 1
                case _:
                    await harness.api.delete(ref)
        if found.total() == before:
            return number, found
    return count, found
