"""Reads by a hostile tenant: they reveal nothing of other namespaces, and their work and answers are bounded."""

import asyncio
from typing import Any

import msgspec
import pytest

import berth
from berth import whatif
from berth_server.api import paging
from berth_server.api.errors import PlacementError
from berth_server.api.explanation import ExplainRequest
from berth_server.api.paging import ListQuery
from berth_server.api.requests import HypotheticalItem, PlanRequest
from berth_server.inspection.simulate import tree_placer
from berth_server.objects import steps
from berth_server.placement.groups import describer, inline_group
from berth_server.rpc.codec.decode_groups import plan_group_request
from testkit.builders import run, runtime_pod
from testkit.calls.simulating import simulate
from testkit.fakes.clock import no_pause
from testkit.groups.group_objects import composite, member_pod, pod_group, stage
from testkit.pods import node_json

NODES = [node_json(f"n{number}", cpu="99") for number in range(4)]
WIDE = berth.inline_group(
    composite("c", 3),
    *(pod_group(name, 1, parent="c", key="kubernetes.io/hostname") for name in "fgh"),
    *(member_pod(name, name) for name in "fgh"),
)
"""Three groups, each of which is tried in four domains."""


@pytest.mark.parametrize(("namespace", "want_shown"), [("ns", True), ("other", False)])
async def test_a_manifest_with_the_uid_of_a_reserved_item(namespace: str, *, want_shown: bool) -> None:
    """Rights are checked in the manifest's namespace, so its UID must not reach into another one."""
    harness = await stage(runtime_pod(), run("secret", uid="u1"))
    await harness.reserve("secret")
    item = HypotheticalItem("Run", msgspec.json.encode(run("mine", namespace=namespace, uid="u1")), namespace)
    planned = await harness.service.plan(PlanRequest(item, owner="me", dry_run=True))
    explained = await harness.inspector.explain(ExplainRequest(item))
    assert ["secret" in repr(each) for each in (planned, explained)] == [want_shown] * 2


@pytest.mark.parametrize("after", ["x", "-1", "²", pytest.param("9" * 5000, id="long")])
async def test_a_forged_page_token(after: str) -> None:
    """It is the caller's mistake, not a bug of the server."""
    inspector = (await stage()).inspector
    with pytest.raises(PlacementError, match="page_token must be"):
        await inspector.list_pending(
            ListQuery(page_size=1, page_token=paging.encode(ListQuery().scope("queue"), after))
        )


@pytest.mark.parametrize("rpc", ["PlanBatch", "GetServerInfo"])
async def test_long_reads_let_the_loop_run(rpc: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """With a negative STEP_SECONDS, the call yields after every unit of work."""
    harness = await stage(runtime_pod(), *(run(f"r{number}") for number in range(300)))
    monkeypatch.setattr(steps, "STEP_SECONDS", -1.0)
    service, batch = harness.service, [PlanRequest(harness.run("r0"), owner="me", dry_run=True)] * 5
    call: Any = service.plan_batch(batch) if rpc == "PlanBatch" else harness.inspector.server_info()
    running, turns = asyncio.create_task(call), 0
    while not running.done():
        await asyncio.sleep(0)
        turns += 1
    await running
    assert turns >= 5


async def test_an_answer_lists_a_bounded_number_of_domains(monkeypatch: pytest.MonkeyPatch) -> None:
    """Past the limit, groups still report their chosen domain, and simulation steps still report whether they fit."""
    monkeypatch.setattr(describer, "MAX_DOMAINS", 5)
    monkeypatch.setattr(tree_placer, "MAX_DOMAINS", 5)
    first, second = await simulate(await stage(*NODES), *[whatif.step(WIDE, 1)] * 2)
    assert [len(each.domains) for each in first.group.root.children if each.domain] == [4, 4, 0]
    assert (second.fits, second.group.HasField("root")) == (True, False)


async def test_groups_with_room_leave_the_limit_to_the_group_without(monkeypatch: pytest.MonkeyPatch) -> None:
    """The domains within later zones count against the limit of a simulation too."""
    monkeypatch.setattr(describer, "MAX_DOMAINS", 9)
    monkeypatch.setattr(tree_placer, "MAX_DOMAINS", 14)
    nodes = [node_json(f"{zone}{number}", labels={"zone": zone}) for zone in "abc" for number in range(3)]
    tree = berth.inline_group(
        composite("c", 2, key="zone"),
        *(pod_group(name, 1, parent="c", key="kubernetes.io/hostname") for name in "fg"),
        member_pod("f", "f"),
        member_pod("g", "g", cpu="99"),
    )
    first, second = await simulate(await stage(*nodes), *[whatif.step(tree, 1)] * 2)
    zones = ["".join(each.within[0] for each in child.domains) for child in first.group.root.children]
    assert zones == ["aaabc", "aaabbbccc"]
    assert not second.group.HasField("root")


async def test_an_inline_tree_is_tried_in_a_bounded_number_of_domains(monkeypatch: pytest.MonkeyPatch) -> None:
    """An evaluation keeps a record for each pair of group and domain."""
    monkeypatch.setattr(inline_group, "MAX_TRIES", 11)
    harness = await stage(*NODES)
    with pytest.raises(PlacementError, match="more than 11 topology domains"):
        await harness.service.plan_group(await plan_group_request(WIDE, no_pause(), deadline=None))
    with pytest.raises(PlacementError, match=r"steps\[0\].*more than 11 topology domains"):
        await simulate(harness, WIDE)


async def test_a_simulation_runs_out_of_time_within_a_tree(monkeypatch: pytest.MonkeyPatch) -> None:
    """One evaluation can take longer than a whole simulation may."""
    harness, evaluate = await stage(*NODES), vars(tree_placer)["evaluate"]

    async def slowly(*arguments: Any) -> Any:
        harness.clock.advance(60)
        return await evaluate(*arguments)

    monkeypatch.setattr(tree_placer, "evaluate", slowly)
    assert [(each.reason, each.placed) for each in await simulate(harness, WIDE)] == [("LimitReached", 0)]
