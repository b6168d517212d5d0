"""Each remedy for a waiting Run is applied to the objects, and the real driver then places that Run."""

import re
from collections import Counter
from copy import deepcopy
from random import Random

import pytest

from berth_server.objects.advice import RemedyKind
from testkit.builders import ago, run, runtime_pod, workspace
from testkit.explaining.asking import explain
from testkit.groups.group_objects import member_run, pod_group, stage
from testkit.seeds import base_seed

TROUBLES = ({},) * 6 + ({"ready": "False"}, {"stamp": ago(600)}, {"terminating": True})
TERM = {"labelSelector": {"matchLabels": {"app": "a"}}, "topologyKey": "kruntimes.io/runtime-pod"}
SHAPES = (
    *({},) * 4,
    *({"requests": requests} for requests in ({"gpu": 1}, {"gpu": 2}, {"gpu": 9}, {"gpus": 1}, {"runs": 2})),
    {"mode": {"session": {}}},
    {"workspace": "w"},
    {
        "labels": {"app": "a"},
        "affinity": {"runAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [TERM]}},
    },
)


def created(thing, seconds_ago):
    thing["metadata"]["creationTimestamp"] = ago(seconds_ago)
    return thing


async def settled(things):
    """Let the driver place what fits."""
    harness = await stage(*things)
    await harness.drive()
    return harness


def waiting(harness):
    return sorted(
        item.name for item in harness.service.state.items.values() if item.kind == "Run" and not item.assigned
    )


async def draw_pool(random):
    """Return the objects of a pool at rest, by name, and its service. Some Runs wait."""
    capacities = [{"runs": random.randint(1, 4), "gpu": random.choice((1, 2, 4))}] * 3 + [{"runs": 2}]
    things = [workspace(bound="p0", phase=random.choice(("Bound", "Bound", "Lost")))]
    things += [
        runtime_pod(f"p{number}", capacity=random.choice(capacities), **random.choice(TROUBLES))
        for number in range(random.randint(0, 4))
    ]
    things += [
        created(run(f"r{number}", **random.choice(SHAPES)), 40 - number) for number in range(random.randint(4, 14))
    ]
    if random.random() < 0.3:
        things += [pod_group(age=20), created(member_run("m0"), 20), created(member_run("m1"), 20)]

    harness = await settled(things)
    for thing in things:
        if thing["kind"] == "Run":
            thing["status"] = harness.status(thing["metadata"]["name"])
    return (
        ({thing["metadata"]["name"]: thing for thing in things}, harness)
        if waiting(harness)
        else await draw_pool(random)
    )


def applied(original, name, remedy, count=0):
    things = deepcopy(original)
    match remedy.kind:
        case RemedyKind.ADD:
            for number in range(count or remedy.count):
                things[number] = runtime_pod(f"{remedy.like or 'new'}-{number}", capacity=remedy.requests)
        case RemedyKind.REPAIR:
            for pod in remedy.nodes:
                things[pod]["status"] = runtime_pod()["status"]
        case RemedyKind.WAIT:
            for awaited in remedy.awaited:
                things[awaited.name]["status"]["phase"] = "Succeeded"
        case RemedyKind.CLAIM:
            things["w"] = workspace(bound=remedy.nodes[0])
        case RemedyKind.REQUESTS:
            created(things[name], 0)["spec"]["resources"] = {"requests": dict(remedy.requests)}
    assert things != original, f"{remedy.phrase} is true already"
    return things.values()


@pytest.mark.parametrize(
    "pools", [pytest.param(20, marks=pytest.mark.costly), pytest.param(200, marks=pytest.mark.slow)]
)
async def test_each_remedy_places_the_run(pools):
    kinds = Counter()
    for number in range(pools):
        random = Random(f"{base_seed()}/{number}")
        things, harness = await draw_pool(random)
        name = random.choice(waiting(harness))
        answer = await explain(harness, name)
        assert list(answer.would_fit_if) == [remedy.phrase for remedy in answer.remedies]

        for remedy in answer.remedies:
            kinds[remedy.kind] += 1
            assert name not in waiting(await settled(applied(things, name, remedy))), (number, name, remedy.phrase)
            for step in remedy.steps:
                count, started, *_ = map(int, re.findall(r"\d+", step))
                left = waiting(await settled(applied(things, name, remedy, count)))
                assert len(waiting(harness)) - len(left) == started, (number, name, step)
    assert kinds.total() >= pools * 0.8, kinds
    assert pools < 200 or len(kinds) == 5, kinds
