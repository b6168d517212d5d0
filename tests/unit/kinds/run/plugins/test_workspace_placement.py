"""WorkspacePlacement: a Run goes to the Pod that its workspace is bound to, and nowhere if that Pod is lost."""

from typing import Any

import numpy as np
import pytest

from berth_server.config.file import PluginConfig
from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import NO_ROW, NearestRejectedRow
from berth_server.framework.profile import build
from berth_server.kinds.run.plugins import PLUGINS
from berth_server.objects.related import Related
from testkit.builders import candidate, cycle_of, item, reasons_in, seen_workspace, state_of

PODS = (candidate("p1"), candidate("p2"), candidate("q1", runtime="js"), candidate("p9", namespace="other"))
BOTH = ("p1", "p2")


def workspace(phase: str = "Bound", pod: str = "p1", uid: str = "", *, runtime: str = "py") -> Related:
    """Build the workspace w of namespace ns."""
    return seen_workspace(runtime=runtime, phase=phase, bound=pod, bound_uid=uid)


def cycle_with(found: Related | None, unbound: str = "ignore", name: str | None = "w") -> Cycle:
    """Build a cycle for a Run that uses the workspace `name`."""
    profile = build("test", [PluginConfig("WorkspacePlacement", arguments={"unbound": unbound})], PLUGINS)
    things: tuple[Any, ...] = PODS if found is None else (*PODS, found)
    return cycle_of(state_of(*things), item("judged", workspace=name), profile)


def everywhere(reason: str) -> dict[str, str]:
    """The same reason on every Pod of the pool."""
    return dict.fromkeys(BOTH, reason)


@pytest.mark.parametrize(
    ("found", "want"),
    [
        pytest.param(workspace(), {"p1": "", "p2": "WorkspacePinned"}, id="bound to a Pod by name"),
        pytest.param(workspace(uid="ns/p1"), {"p1": "", "p2": "WorkspacePinned"}, id="bound to that very Pod"),
        pytest.param(workspace(uid="old"), everywhere("WorkspaceLost"), id="bound to an earlier Pod of the name"),
        pytest.param(workspace(pod="p3"), everywhere("WorkspaceLost"), id="bound to a Pod that is gone"),
        pytest.param(workspace(pod="p9"), everywhere("WorkspaceLost"), id="that name is in another namespace"),
        pytest.param(workspace(pod="q1"), everywhere("WorkspacePinned"), id="bound to a Pod of another pool"),
        pytest.param(workspace(runtime="js"), everywhere("WorkspaceMismatch"), id="of another runtime"),
        pytest.param(workspace(runtime=""), everywhere("WorkspaceMismatch"), id="of no runtime"),
        pytest.param(workspace("Lost", runtime="js"), everywhere("WorkspaceMismatch"), id="mismatch before lost"),
        pytest.param(workspace("Lost"), everywhere("WorkspaceLost"), id="lost"),
        pytest.param(workspace("Released"), everywhere("WorkspaceLost"), id="released"),
    ],
)
@pytest.mark.parametrize("unbound", ["ignore", "wait"])
def test_a_workspace_that_restricts(found: Related, want: dict[str, str], unbound: str) -> None:
    """The precedence is mismatch, lost, pinned, regardless of the `unbound` argument."""
    assert reasons_in(cycle_with(found, unbound)) == want


@pytest.mark.parametrize(
    ("found", "want"),
    [
        pytest.param(None, "WorkspaceNotFound", id="absent"),
        pytest.param(workspace("Pending"), "WorkspacePending", id="pending"),
        pytest.param(workspace(""), "WorkspacePending", id="without a phase"),
        pytest.param(workspace("Bound", pod=""), "WorkspacePending", id="bound to nothing"),
        pytest.param(workspace("Shiny"), "WorkspacePending", id="in a phase that this version does not know"),
    ],
)
@pytest.mark.parametrize("unbound", ["ignore", "wait"])
def test_a_workspace_that_is_not_bound(found: Related | None, want: str, unbound: str) -> None:
    """An unbound workspace restricts nothing, unless `unbound` is set to `wait`."""
    assert reasons_in(cycle_with(found, unbound)) == everywhere(want if unbound == "wait" else "")


def test_without_a_workspace_it_is_silent() -> None:
    """The plugin is skipped for a Run without a workspace."""
    assert "WorkspacePlacement" in {plugin.NAME for plugin in cycle_with(workspace(), name=None).cycle_state.skipped}


@pytest.mark.parametrize(
    ("found", "want"),
    [
        pytest.param(None, "workspace w does not exist", id="absent"),
        pytest.param(workspace(runtime="js"), "workspace w belongs to runtime js", id="of another runtime"),
        pytest.param(workspace(runtime=""), "workspace w belongs to runtime (none)", id="of no runtime"),
        pytest.param(workspace("Lost"), "workspace w was lost", id="lost"),
        pytest.param(workspace("Pending"), "workspace w is not bound yet", id="not bound"),
        pytest.param(workspace(pod="p3"), "workspace w is bound to p3, which is gone", id="gone"),
        pytest.param(workspace(uid="old"), "workspace w is bound to a previous Pod named p1", id="recreated"),
        pytest.param(workspace(), "workspace w is bound to p1", id="pinned"),
    ],
)
def test_details(found: Related | None, want: str) -> None:
    """The detail names the workspace and its state."""
    cycle = cycle_with(found, "wait")
    code = int(cycle.filter()[1])
    assert cycle.detail(1, code) == want
    is_lost = reasons_in(cycle)["p2"] == "WorkspaceLost"
    assert cycle.nearest(np.arange(2), code) == (NearestRejectedRow(NO_ROW, want) if is_lost else None)
