"""Every call, every verb, the page and the real scheduling cycle give the same verdict on random worlds."""

import asyncio
import json
import re
from collections import Counter
from random import Random

import pytest

from berth_server.api.explanation import ExplainPendingRequest, ExplainRequest
from berth_server.api.preemption import PreviewRequest
from berth_server.api.requests import (
    FilterRequest,
    GroupRef,
    HypotheticalItem,
    PlanGroupRequest,
    PlanRequest,
    ReleaseGroupRequest,
    ReleaseRequest,
    ReserveGroupRequest,
    ScoreRequest,
)
from berth_server.api.simulation import SimulateRequest, Step
from berth_server.api.verdict import VerdictCode, worst
from berth_server.objects.faults import Faults
from berth_server.objects.selectors import compile_selector
from berth_server.state.fork import Fork
from berth_server.state.trial import Trial
from testkit.calls.replays import dump_of
from testkit.cli import berth
from testkit.pods import named
from testkit.property.verdict_worlds import GANG, NAME, is_member, random_world
from testkit.sampling import sampled

WORLDS = 20
OWNER = "test"
VERBS = ["why", "explain", "filter", "score", "plan --dry-run", "simulate"]


async def simulated(harness, what, *, preempt=False):
    request = SimulateRequest([Step("steps[0]", what)], preempt=preempt)
    return (await harness.inspector.simulate(request)).verdict.code


async def previewed(harness, what):
    return (await harness.inspector.preview_preemption(PreviewRequest(what))).verdict.code


async def of_item_calls(harness, ref):
    """Return the verdict of each call that is about one item."""
    service, dry_run = harness.service, PlanRequest(ref, owner=OWNER, dry_run=True)
    results = {
        "Filter": await service.filter(FilterRequest(ref)),
        "Score": await service.score(ScoreRequest(ref)),
        "Plan": await service.plan(dry_run),
        "PlanBatch": (await service.plan_batch([dry_run]))[0],
        "Explain": (await harness.inspector.explain(ExplainRequest(ref))).plan,
    }
    return {call: result.verdict.code for call, result in results.items()}


async def explained(harness, name):
    request = ExplainPendingRequest(selector=compile_selector({"matchLabels": {NAME: name}}, "", Faults()))
    return await harness.inspector.explain_pending(request)


async def of_pending(harness, name):
    return (await explained(harness, name)).verdict


def count_causes(*results):
    causes = (cause for result in results for cause in result.causes)
    return Counter((cause.unschedulable, cause.summary) for cause in causes for _ in range(cause.count))


async def is_reserved_by_the_cycle(harness, ref):
    plan = await harness.service.plan(PlanRequest(ref, owner=OWNER))
    return bool(plan.reservation_id) and await harness.service.release(ReleaseRequest(plan.reservation_id, OWNER))


async def check_item(harness, ref, pod):
    """Return the verdict on which all calls agree."""
    codes = await of_item_calls(harness, ref) | {"Simulate": await simulated(harness, ref)}
    is_stored = not isinstance(ref, HypotheticalItem)
    if is_stored and "deletionTimestamp" not in pod["metadata"]:
        codes["ExplainPending"] = (await of_pending(harness, ref.name)).code
    code = codes["Filter"]
    assert set(codes.values()) == {code}, f"{codes} for {pod}"

    with_evictions = await previewed(harness, ref)
    assert with_evictions is await simulated(harness, ref, preempt=True), pod
    assert code in (with_evictions, VerdictCode.UNSCHEDULABLE), "evictions change only the verdict of the filters"
    if is_stored and pod["spec"]["schedulerName"] == "berth" and "schedulingGates" not in pod["spec"]:
        assert await is_reserved_by_the_cycle(harness, ref) is (code is VerdictCode.FITS), pod
    return code


async def check_gang(harness, members):
    service, gang = harness.service, GroupRef("PodGroup", "ns", GANG)
    code = (await service.plan_group(PlanGroupRequest(gang))).verdict.code
    assert await simulated(harness, gang) is code
    assert await previewed(harness, gang) is await simulated(harness, gang, preempt=True)
    for name in members:
        assert set((await of_item_calls(harness, named(name))).values()) == {VerdictCode.WITH_GROUP}
        plan = await service.plan_group(PlanGroupRequest(named(name)))
        assert (await of_pending(harness, name)).code is (plan.left_out or plan.verdict).code

    reserved = await service.reserve_group(ReserveGroupRequest(gang, OWNER))
    assert bool(reserved.held) is (code is VerdictCode.FITS)
    await service.release_group(ReleaseGroupRequest(gang, OWNER))
    return code


async def check_world(world):
    """Return the verdicts that the world has."""
    harness, codes = world.harness, []
    names = [pod["metadata"]["name"] for pod in world.pending]
    # `why -A` evaluates one item for a whole class, so it must agree with the answers about each.
    together = await harness.inspector.explain_pending(ExplainPendingRequest())
    one_by_one = [await explained(harness, name) for name in ("starving", *names)]
    assert together.verdict.is_negative is worst([result.verdict for result in one_by_one]).is_negative
    assert count_causes(together) == count_causes(*one_by_one)

    for name, pod in zip(names, world.pending, strict=True):
        if not is_member(pod):
            codes.append(await check_item(harness, named(name), pod))
    for pod in world.manifests:
        manifest = HypotheticalItem("Pod", json.dumps(pod).encode(), "ns")
        codes.append(await check_item(harness, manifest, pod))
    members = [name for name, pod in zip(names, world.pending, strict=True) if is_member(pod)]
    return [*codes, await check_gang(harness, members)]


@pytest.mark.costly
@pytest.mark.parametrize("batch", sampled(range(8)))
async def test_all_calls_and_the_cycle_agree(seed, batch):
    seen, with_standing = Counter(), 0
    for number in range(WORLDS):
        world = await random_world(Random(f"{seed} {batch} {number}"))
        with_standing += bool(world.harness.service.state.kept_places.standings)
        seen.update(await check_world(world))
    assert with_standing
    assert set(VerdictCode) - set(seen) == {VerdictCode.PLACED, VerdictCode.FAILED, VerdictCode.WITH_GROUP}


@pytest.mark.costly
@pytest.mark.parametrize("batch", sampled(range(4)))
async def test_a_trial_and_a_fork_free_the_same(seed, batch):
    """Previews remove a Pod from a trial, and simulations from a fork. Both free its attach slot and its device."""
    for number in range(WORLDS):
        rng = Random(f"{seed} removal {batch} {number}")
        reader = (await random_world(rng)).harness.service.reader
        items = list(reader.state.items.values())
        gone = [item.uid for item in items if item.uses_capacity and rng.random() < 0.5]
        trial, fork = Trial(reader.state, without=gone), Fork()
        list(fork.copy_from(reader.state, {""}))
        for uid in gone:
            fork.delete(uid)
        for item in (item for item in items if not item.assigned and item.fault is None):
            in_trial, in_fork = reader.new_cycle(item, trial=trial), reader.on(fork).new_cycle(item)
            assert in_trial.filter().tolist() == in_fork.filter().tolist(), item.title


@pytest.mark.parametrize("number", sampled(range(8), fast=0))
def test_all_verbs_and_the_page_agree(seed, tmp_path, number):
    """The exit codes by name and with -f, and the badge of the page, on a dump of the world."""

    async def dumped():
        world = await random_world(Random(f"{seed} verbs {number}"))
        return world, await dump_of(world.harness, tmp_path, redact=False)

    world, dump = asyncio.run(dumped())

    def ask(verb, *subject, text=None):
        return berth(*verb.split(), *subject, "-n", "ns", "--cluster", str(dump), "--exit-code", text=text)

    subjects = [(pod, [f"pod/{pod['metadata']['name']}"], None) for pod in world.pending]
    subjects += [(pod, ["-f", "-"], json.dumps(pod)) for pod in world.manifests]
    for pod, subject, text in subjects:
        # `simulate` answers about the whole gang, which can fit without this member.
        verbs = [verb for verb in VERBS if verb != "simulate" or not is_member(pod)]
        exit_codes = {verb: ask(verb, *subject, text=text).exit_code for verb in verbs}
        if text is None and "deletionTimestamp" not in pod["metadata"]:
            exit_codes["why -l"] = ask("why", "-l", f"{NAME}={pod['metadata']['name']}").exit_code
        badge = re.search(r'class="badge (\w+)"', ask("explain --html", *subject, text=text).stdout)
        exit_codes["page"] = 3 if badge[1] == "bad" else 0
        assert set(exit_codes.values()) in ({0}, {3}), f"{exit_codes} for {pod}"
        with_evictions = [
            ask(verb, *subject, text=text).exit_code for verb in ("preempt --dry-run", "simulate --preempt")
        ]
        assert with_evictions in ([0, 0], [3, 3]), pod
