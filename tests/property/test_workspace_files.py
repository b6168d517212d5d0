"""No step ever misses its job's files, and the stories that check this notice each missing condition of "unused"."""

import inspect
import textwrap

import pytest

from berth_server.kinds.run import first_use, workspace
from berth_server.kinds.run.plugins import workspace_placement
from berth_server.objects import jobs
from berth_server.placement.binding.pre_bind import PreBindPlugins
from testkit.kruntimes.stories import play_stories
from testkit.sampling import sampled

STORIES_IN_A_PART = 5
MOST_STORIES = 150


@pytest.mark.parametrize("part", sampled(range(40), fast=2))
async def test_no_run_misses_its_files(seed, part):
    first = seed * 10_000 + part * STORIES_IN_A_PART
    outcomes = await play_stories(range(first, first + STORIES_IN_A_PART))
    assert outcomes["berth.dev/Placed"], "no workspace has moved, so the stories show nothing"


# The last column is a seed that catches the defect. If the stories change, the search goes on from there.
DEFECTS = {
    "released": (workspace._may_move, 'status.phase == "Released" or ', "", 139),
    "a Run was seen": (first_use.is_unused, " or related(USE, run.namespace, workspace.name)", "", 108),
    "placed": (first_use.is_unused, "if workspace.first_run:", "if False:", 1),
    "another Run's move": (first_use.is_unused, "workspace.first_run != run.uid or ", "", 1),
    "a bind may land": (first_use.is_unused, " or not has_left_pod", "", 3001),
    "an unknown job": (first_use.is_unused, "job is not None and", "job is None or", 184),
    "a later step": (jobs.progress, " or position > 0", "", 146),
    "an unmarked stay": (workspace_placement._filter_by_movable_workspace, " or needs_mark", "", 94),
    "a refused mark": (workspace_placement._filter_by_movable_workspace, "if needs_mark and", "if False and", 100198),
    "a former leader's bind": (PreBindPlugins._writes_of, "step.fences_former_leaders", "False", 48),
    "a stale status": (workspace_placement._where_files_are, "if use is None or", "if True or", 32),
}


@pytest.mark.slow
@pytest.mark.parametrize(("function", "right", "wrong", "first"), DEFECTS.values(), ids=DEFECTS)
async def test_the_stories_catch_a_defect(monkeypatch, function, right, wrong, first):
    source = textwrap.dedent(inspect.getsource(function))
    assert source.count(right) == 1
    defined = {}
    exec(source.replace(right, wrong), function.__globals__, defined)  # noqa: S102
    monkeypatch.setattr(function, "__code__", defined[function.__name__].__code__)
    with pytest.raises(AssertionError, match=r"their files|two Pods|bound again") as caught:
        await play_stories(range(first, first + MOST_STORIES))
    print(caught.value)  # noqa: T201
