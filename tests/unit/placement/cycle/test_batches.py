"""PlanBatch: how earlier requests in a batch affect later ones."""

import json
from typing import Any

import pytest

from berth_server.api.errors import Reason
from berth_server.api.requests import HypotheticalItem, ItemRef, PlanRequest
from berth_server.api.results import Failure, Fits, PlanOutcome, PlanResult, Reserved, Unschedulable
from testkit.builders import avoids, joins, run, runtime_pod, spec_json, term
from testkit.harness import Harness
from testkit.invariants import canonical

ONE = {"runs": 1}


def hypothetical(**spec: Any) -> HypotheticalItem:
    """Build a Run that is not in the cluster."""
    manifest = {"kind": "Run", "metadata": {"name": "new", "namespace": "ns"}, "spec": spec_json(**spec)}
    return HypotheticalItem("Run", json.dumps(manifest).encode())


def labelled(labels: dict[str, str], **spec: Any) -> HypotheticalItem:
    """Build a hypothetical Run with labels."""
    meta = {"name": "new", "namespace": "ns", "labels": labels}
    return HypotheticalItem("Run", json.dumps({"kind": "Run", "metadata": meta, "spec": spec_json(**spec)}).encode())


async def results(harness: Harness, *items: ItemRef, independent: bool = False, dry: bool = True) -> list[PlanOutcome]:
    """Plan the items in one batch."""
    batch = [PlanRequest(each, "me", dry_run=dry) for each in items]
    found = await harness.service.plan_batch(batch, independent=independent)
    assert all(isinstance(each, PlanResult) for each in found)
    return [each.result for each in found if isinstance(each, PlanResult)]


@pytest.mark.parametrize(("independent", "want_fits"), [(False, 1), (True, 10)])
@pytest.mark.parametrize("exist", [True, False], ids=["existing", "hypothetical"])
async def test_ten_dry_runs_on_one_slot(*, independent: bool, want_fits: int, exist: bool) -> None:
    """Only one dry run gets the slot, unless the batch is independent. The state does not change."""
    names = [f"r{number}" for number in range(10)]
    harness = await Harness(runtime_pod(capacity=ONE), *(run(name) for name in names)).start()
    before = canonical(harness.service.state)
    asked: list[ItemRef] = [harness.run(name) if exist else hypothetical() for name in names]
    found = await results(harness, *asked, independent=independent)
    assert sum(isinstance(each, Fits) for each in found) == want_fits
    assert sum(isinstance(each, Unschedulable) for each in found) == 10 - want_fits
    assert canonical(harness.service.state) == before
    assert not harness.reservations
    assert isinstance((await results(harness, asked[0]))[0], Fits)


async def test_dry_runs_meet_by_their_labels() -> None:
    """Affinity and anti-affinity apply between the hypothetical Runs of one batch."""
    harness = await Harness(runtime_pod("p1"), runtime_pod("p2")).start()
    web = {"app": "web"}
    together = [labelled(web, affinity=joins(term(app="web"))) for _ in range(2)]
    found = await results(harness, *together)
    assert {each.candidate.name for each in found if isinstance(each, Fits)} == {"p1"}
    apart = [labelled(web, affinity=avoids(term(app="web"))) for _ in range(3)]
    names = [each.candidate.name if isinstance(each, Fits) else "" for each in await results(harness, *apart)]
    assert names == ["p1", "p2", ""]


async def test_dry_runs_see_real_plans_of_the_batch_and_not_the_other_way_round() -> None:
    """A reservation affects later dry runs, but a dry run takes no capacity from a real plan."""
    harness = await Harness(runtime_pod(capacity=ONE), run("a"), run("b")).start()
    batch = [
        PlanRequest(harness.run("a"), "me", dry_run=True),
        PlanRequest(harness.run("b"), "me"),
        PlanRequest(harness.run("a"), "me", dry_run=True),
    ]
    found = [each.result for each in await harness.service.plan_batch(batch) if isinstance(each, PlanResult)]
    assert [type(each) for each in found] == [Fits, Reserved, Unschedulable]


async def test_what_is_reserved_is_not_counted_twice() -> None:
    """A dry run of an already reserved Run leaves the remaining capacity to others."""
    harness = await Harness(runtime_pod(capacity={"runs": 2}), run("a"), run("b")).start()
    await harness.reserve("a", owner="me")
    found = await results(harness, harness.run("a"), harness.run("b"))
    assert [type(each) for each in found] == [Fits, Fits]


async def test_the_same_run_twice_is_one_run() -> None:
    """The second dry run ignores the Run's own earlier placement in the batch."""
    harness = await Harness(runtime_pod(capacity=ONE), run("a")).start()
    found = await results(harness, harness.run("a"), harness.run("a"))
    assert [type(each) for each in found] == [Fits, Fits]


async def test_a_failed_one_does_not_end_the_others() -> None:
    harness = await Harness(runtime_pod(capacity=ONE), run("a")).start()
    failed = Failure(Reason.UID_REQUIRED, "uid", {})
    found = await harness.service.plan_batch([failed, PlanRequest(harness.run("a"), "me", dry_run=True)])
    assert found[0] is failed
    assert isinstance(found[1], PlanResult)
