"""`berth get -l` takes kubectl's selector syntax, and the server does the filtering."""

from pathlib import Path

import pytest

from berth.embedded import serving
from testkit.builders import run, runtime_pod
from testkit.cli import Cluster, Terminal
from testkit.pods import node_json, pod_json

RUNS = (run("a", labels={"app": "web", "x.io/tier": "1"}), run("b", labels={"app": "db"}), run("c", labels={"e": ""}))


@pytest.mark.parametrize(
    ("selector", "want"),
    [
        pytest.param("app=web", "a", id="equals"),
        pytest.param(" app == db ", "b", id="spaces"),
        pytest.param("app!=web", "bc", id="differs-or-absent"),
        pytest.param("app in (web, db),!x.io/tier", "b", id="set-and-absent"),
        pytest.param("app,app notin (db,x)", "a", id="exists-and-not-in"),
        pytest.param("e=", "c", id="empty-value"),
    ],
)
def test_selects(tmp_path: Path, selector: str, want: str) -> None:
    """Requirements are ANDed."""
    result = Cluster(tmp_path, *RUNS).ask("get", "runs", "-o", "name", "-l", selector)
    assert result.stdout.split() == [f"run/{name}" for name in want]


@pytest.mark.parametrize("selector", ["=a", "a,", "a in b", "a in (b", "!a=b", pytest.param("a" * 1025, id="long")])
def test_a_malformed_selector_is_refused(tmp_path: Path, selector: str) -> None:
    """It must not fall back to selecting everything."""
    result = Cluster(tmp_path, *RUNS).ask("get", "runs", "-l", selector)
    assert result.exit_code == 1
    assert "label_selector" in result.stderr


async def test_every_list_selects(tmp_path: Path) -> None:
    """Reservations and pending entries are selected by the labels of their items."""
    web = {"app": "web"}
    others = (
        runtime_pod(),
        runtime_pod("p2", runtime="go"),
        node_json("n1", labels=web),
        node_json("n2"),
        pod_json("x", labels={"p": "1"}),
    )
    async with serving(str(Cluster(tmp_path, *RUNS, *others).path)) as target:
        terminal = Terminal(target)
        await terminal("plan", "a", "b")
        for what, selector, want in (
            ("pods", "p", "x"),
            ("candidates", "runtime=go", "p2"),
            ("nodes", "app", "n1"),
            ("reservations", "app=db", "run/b"),
            ("pending", "e", "run/c"),
        ):
            lines = (await terminal("get", what, "-l", selector, "--no-headers")).stdout.splitlines()
            assert [line.split()[0] for line in lines] == [want]
