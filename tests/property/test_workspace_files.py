"""No step ever misses its job's files, and the stories that check this notice each missing condition of "unused"."""

import inspect
import textwrap

import pytest

from berth_server.kinds.run import first_use, workspace, workspace_history
from berth_server.kinds.run.plugins import workspace_placement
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
    "a person's": (
        workspace.workspace_of,
        "any(owner.controller for owner in metadata.owner_references or ())",
        "True",
        18,
    ),
    "released": (workspace._may_move, 'status.phase == "Released" or ', "", 23),
    "a Run was seen": (first_use.is_unused, "if related(USE, namespace, workspace.name):", "if False:", 86),
    "placed": (first_use.is_unused, "if workspace.first_run:", "if False:", 208),
    "unwatched": (first_use.is_unused, "return is_watched or", "return True or", 4),
    "another Run's move": (first_use._may_move_again, "workspace.first_run == run.uid and ", "", 25),
    "a bind may land": (first_use._may_move_again, " and has_left_pod", "", 592),
    "others may have run": (first_use._may_move_again, " and (is_watched or _is_alone(run))", "", 102),
    "busy before the Run": (first_use._is_first_since, "run.arrival <= latest_arrival", "True", 36),
    "another controller": (first_use._looks_untouched, "else _is_alone(run)", "else True", 137),
    "used since": (first_use._looks_untouched, "idle_since <= workspace.created + TIME_TO_BIND and ", "", 6),
    "a quick first step": (first_use._looks_untouched, " and arrival > idle_since + TIME_TO_BIND", "", 202),
    "a gap in the watch": (workspace_history.WorkspaceHistory.items_missed, "each.kind == WATCHED", "False", 36),
    "a former leader's bind": (PreBindPlugins._writes_of, "step.fences_former_leaders", "False", 1483),
    "an unmarked stay": (first_use.needs_mark_to_stay, "return is_undecided and", "return False and", 3371),
    "a stale status": (workspace_placement._where_files_are, "if use is None or", "if True or", 520),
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
