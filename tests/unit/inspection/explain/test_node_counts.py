"""The Nodes that `why` asks for start the work if they join one by one, and fewer do not."""

import random

import pytest

from berth.application.values import put
from berth_server.api.explanation import ExplainRequest
from berth_server.objects.advice import RemedyKind
from testkit.builders import ago
from testkit.groups.group_objects import member_pod, pod_group, stage
from testkit.groups.steering import DEFAULTS, OF_WEB, PODS, SOON, WEB, added, arrive, busy, checked, waiting
from testkit.pods import named, node_json, pod_json

APART = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [OF_WEB]}}
FULL = busy("n", 4, 4)


def aged(thing, seconds):
    return put(thing, ("metadata", "creationTimestamp"), ago(seconds))


def owned(pod, kind, name):
    return put(pod, ("metadata", "ownerReferences"), [{"kind": kind, "name": name, "controller": True}])


def daemon(node):
    return owned(pod_json(f"agent-{node}", cpu="300m", on=node), "DaemonSet", "agent")


def random_work(draw, name, age):
    """Return the objects of a Job or a gang, and how many of its Pods must start."""
    size = draw.choice((1, 1, 2, 3, 5))
    fields = {"cpu": f"{draw.choice((250, 400, 900, 1300, 1900, 2500, 3600))}m", "priority": draw.choice((0, 0, 0, 5))}
    fields |= draw.choice([{}] * 5 + [{"labels": WEB, "affinity": APART}])
    if name != "own" and draw.random() < 0.1:
        fields["nodeSelector"] = {"pool": "other"}
    if draw.random() < 0.65:
        return [aged(owned(pod_json(f"{name}-{n}", **fields), "Job", name), age) for n in range(size)], size
    minimum = min(size, 3)
    members = [aged(member_pod(f"{name}-{n}", name, **fields), age) for n in range(size)]
    return [pod_group(name, minimum, age=age, priority=fields["priority"]), *members], minimum


async def remedy_of(harness, kind=RemedyKind.ADD):
    answer = await harness.inspector.explain(ExplainRequest(named("own-0")))
    (remedy,) = (remedy for remedy in answer.remedies if remedy.kind is kind)
    return remedy


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(100))
async def test_the_count_is_exact_on_a_random_backlog(seed):
    draw = random.Random(seed)
    things, needed = random_work(draw, "own", age=20)
    for age in draw.sample(range(1, 60, 2), draw.randint(2, 10)):
        things += random_work(draw, f"other{age}", age)[0]
    harness = await waiting(*FULL, daemon("n"), *things)
    count = (await remedy_of(harness)).count

    has_started = []
    for number in range(count):
        await checked(harness, seconds=15)
        await arrive(harness, daemon(f"new{number}"), added(f"new{number}"))
        placed = PODS.placed(await checked(harness, seconds=15))
        has_started.append(sum(name.startswith("own") for name in placed) >= needed)
    assert has_started == [False] * (count - 1) + [True]


def ahead(sizes, **more):
    return [aged(pod_json(f"ahead-{n}", cpu=f"{size}m", **more), 90) for n, size in enumerate(sizes)]


def gangs_ahead(count):
    members = [aged(member_pod(f"g{g}-{n}", f"g{g}", cpu=f"{3000 + g}m"), 90) for g in range(count) for n in range(2)]
    return [*(pod_group(f"g{g}", age=90) for g in range(count)), *members]


@pytest.mark.costly
@pytest.mark.parametrize(
    ("others", "want"),
    [
        pytest.param(ahead([125] * 30), 2, id="small Pods"),
        pytest.param(ahead(range(1001, 1301)), 101, id="hundreds of unequal Pods"),
        pytest.param(ahead(range(1, 300), nodeSelector={"pool": "other"}), 1, id="hundreds for another pool"),
        pytest.param(ahead([1500] * 200, labels=WEB, affinity=APART), 201, id="replicas that need a Node each"),
        pytest.param(gangs_ahead(100), 1, id="gangs that cannot use a single Node"),
    ],
)
async def test_a_long_backlog_is_counted(others, want):
    remedy = await remedy_of(await stage(*FULL, *others, pod_json("own-0", cpu="3900m")))
    assert (remedy.count, "leaves out" in remedy.phrase) == (want, False)


@pytest.mark.parametrize(("config", "want_warning"), [(DEFAULTS, False), (SOON, True)], ids=["short wait", "long wait"])
async def test_the_count_says_that_a_standing_reservation_may_change_it(config, want_warning):
    remedy = await remedy_of(await waiting(*FULL, *ahead([3000]), pod_json("own-0", cpu="3"), config=config))
    assert (remedy.count, "standing reservation" in remedy.phrase) == (2, want_warning)


@pytest.mark.parametrize(("cordoned", "want_count", "want_warning"), [(1, 1, True), (5, 2, False)])
async def test_cordoned_nodes_return_one_by_one_too(cordoned, want_count, want_warning):
    nodes = [node_json(f"idle{number}", cpu="4", unschedulable=True) for number in range(cordoned)]
    harness = await stage(*FULL, *nodes, *ahead([400] * 10), pod_json("own-0", cpu="3900m"))
    remedy = await remedy_of(harness, RemedyKind.UNCORDON)
    assert (len(remedy.nodes), "would take that capacity first" in remedy.phrase) == (want_count, want_warning)
