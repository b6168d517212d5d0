"""What decides whether a server moves workspaces: its configuration, its right, and for a reader what it has seen."""

import pytest

from berth_server.api.ports import KubeError
from berth_server.app.components import build_kinds
from berth_server.app.workspace_moves import WorkspaceRightWatch, expect_moves_once_seen
from berth_server.config.loading import parse_config
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from testkit.builders import run, runtime_pod, step_of_job, workflow_of_job, workspace_of_job
from testkit.harness import Harness

MOVES_OFF = "plugins: {WorkspacePlacement: {arguments: {moves: false}}}"


class Reviews:
    def __init__(self, *answers):
        self.answers = list(answers)

    async def allows_self(self, *_right):
        if isinstance(answer := self.answers.pop(0), Exception):
            raise answer
        return answer


async def with_waiting_step(**options):
    """The hash has picked the full Pod p1, and p2 is idle."""
    full = runtime_pod("p1", capacity={"runs": 1})
    harness = await Harness(full, runtime_pod("p2"), run("other", on=full), **options).start()
    harness.put(workspace_of_job())
    harness.put(workflow_of_job())
    harness.put(step_of_job("step"))
    harness.pump()
    return harness


async def can_move(harness):
    return hasattr(await harness.plan("step", dry_run=True), "candidate")


@pytest.mark.parametrize(
    ("text", "want"),
    [
        pytest.param("{}", True, id="the default"),
        pytest.param(f"profiles: [{{name: default, {MOVES_OFF}}}]", False, id="off"),
        pytest.param(f"profiles: [{{name: default}}, {{name: b, {MOVES_OFF}}}]", False, id="off in another profile"),
    ],
)
async def test_the_configuration_turns_the_moves_off(text, want):
    config = parse_config(text)
    runs = [kind for kind in build_kinds(Settings(cluster="-"), config) if kind.name == "Run"]
    assert await can_move(await with_waiting_step(kinds=Kinds(runs), config=config)) == want


@pytest.mark.parametrize("first_answer", [False, KubeError("down")], ids=["denied", "an outage"])
async def test_a_waiting_step_starts_once_the_right_is_granted(first_answer):
    harness = await with_waiting_step()
    watch = WorkspaceRightWatch(harness.service, Reviews(first_answer, True))
    await watch.check()
    await harness.drive()
    assert harness.status("step")["phase"] == "Pending"

    await watch.check()
    await watch.check()  # asks no more
    assert await harness.driver.step(wait=0)
    assert [reservation.candidate.name for reservation in harness.reservations] == ["p2"]


@pytest.mark.parametrize(("first_run", "want"), [("", False), ("some-uid", True)], ids=["unplaced", "placed"])
async def test_a_reader_expects_moves_once_it_has_seen_one(first_run, want):
    harness = await with_waiting_step()
    expect_moves_once_seen(harness.service)
    harness.put(workspace_of_job("another", first_run=first_run))
    harness.pump()
    assert await can_move(harness) == want
