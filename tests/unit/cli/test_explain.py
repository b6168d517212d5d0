"""`berth explain`: the three matrices as tables, and as a page."""

import json
import re
from pathlib import Path

import pytest

from testkit.builders import run, runtime_pod
from testkit.cli import Cluster

ROOM = {"runs": 4, "gpu": 4}
HALF = runtime_pod("p1", capacity=ROOM)
HOSTILE = "<script>x</script>"


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    """One Runtime Pod that is half full, one that is empty, one that is too small."""
    others = (
        runtime_pod("p2", capacity=ROOM),
        runtime_pod("p3", capacity={"gpu": 1}),
        run("busy", on=HALF, requests={"gpu": 2}),
    )
    return Cluster(tmp_path, run("train", requests={"gpu": 2}), HALF, *others)


def test_tables(cluster: Cluster) -> None:
    """The best candidate comes first. Plugins that pass all candidates, or score all 0, appear only in the heading."""
    silent = (
        "LeavingPods, WorkspacePlacement, RunAffinity, ExistingRunAntiAffinity, SessionIsolation, "
        "RuntimePodStandingReservations, FailingPodPause"
    )
    assert cluster.ask("explain", "train").stdout.splitlines()[3:] == [
        f"Filters (ok for all: {silent})",
        "CANDIDATE   RuntimePodAvailability",
        "p2          ok",
        "p1          ok",
        "p3          InsufficientCapacity",
        "",
        "Raw scores (0 for all: PreferredRunAffinity)",
        "CANDIDATE   LeastLoaded",
        "p2          500000",
        "p1          1000000",
        "",
        "Weighted scores (0 for all: PreferredRunAffinity)",
        "CANDIDATE   LeastLoaded   TOTAL",
        "p2          100           100",
        "p1          0             0",
    ]


def test_wide_and_limited(cluster: Cluster) -> None:
    """`-o wide` shows a column for every plugin, and `--limit` reports how many candidates are shown."""
    lines = cluster.ask("explain", "train", "-o", "wide", "--limit", "1").stdout.splitlines()
    assert (lines[5].split(), lines[-1]) == (["p2", *["ok"] * 8], "Showing 1 of 3 candidates; see --limit.")


def test_an_assigned_item_has_no_matrices(cluster: Cluster) -> None:
    """No plugin runs for an assigned item."""
    assert cluster.ask("explain", "busy").output == cluster.ask("why", "busy").output


def test_the_page_is_self_contained(cluster: Cluster) -> None:
    """The page has every cell and the rejection details, and loads no external resources."""
    page = cluster.ask("explain", "train", "--html").stdout
    assert page.count("<td") == 3 * 8 + 2 * 2 + 2 * 3
    assert "InsufficientCapacity<small>gpu: needs 2, 1 free</small>" in page
    assert "p2 <mark>chosen</mark>" in page
    assert not re.search(r"src=|href=|url\(|@import|<script", page)


def test_the_page_escapes_what_users_wrote(cluster: Cluster) -> None:
    """Item and resource names are HTML-escaped."""
    manifest = json.dumps(run(HOSTILE, requests={HOSTILE: 1}))
    result = cluster.ask("explain", "-f", "-", "--html", "--exit-code", text=manifest)
    assert ("<script" in result.stdout, "&lt;script&gt;" in result.stdout, result.exit_code) == (False, True, 3)
