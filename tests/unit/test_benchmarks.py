"""The benchmarks fail only on a broken limit, and the manual shows the goals that they miss."""

import os
import re
import subprocess
from collections import defaultdict
from functools import partial

import pytest

from benchmarks.__main__ import LIMITS
from benchmarks.growth.rows import ROWS, UNTIMED
from benchmarks.lived_in.callers import Callers
from benchmarks.peers import gang_backlog
from benchmarks.published import tables
from benchmarks.published.__main__ import PAGE, collect
from benchmarks.published.measurements import setting
from benchmarks.real_cluster import programs
from benchmarks.support.limits import judge, read_entries
from berth.cli import VERBS
from berth_server.rpc.method_rights import READS, RIGHTS
from testkit.paths import ROOT
from testkit.pods import pod_json

SLOWER = {"name": "a", "limit": {"at_most": 8, "of": "b"}, "goal": {"at_most": 5}}
RATE = {"name": "a", "limit": {"at_least": 0.5}}
ENTRIES = read_entries(LIMITS) | read_entries(gang_backlog.LIMITS)
WITH_GOALS = [name for name, entry in ENTRIES.items() if "goal" in entry]


@pytest.mark.parametrize(
    ("entry", "figures", "want"),
    [
        pytest.param(SLOWER, {"a": 10, "b": 2}, (True, "ok: 5 of b, at most 8; goal met: at most 5"), id="goal met"),
        pytest.param(SLOWER, {"a": 16, "b": 2}, (True, "ok: 8 of b, at most 8; goal MISSED: at most 5"), id="missed"),
        pytest.param(
            SLOWER, {"a": 18, "b": 2}, (False, "BROKEN: 9 of b, at most 8; goal MISSED: at most 5"), id="too slow"
        ),
        pytest.param(SLOWER, {"a": 18}, (True, "not checked: needs b"), id="the other suite has not run"),
        pytest.param(RATE, {"a": 0.5}, (True, "ok: 0.5, at least 0.5"), id="a ratio of its own"),
        pytest.param(RATE, {"a": 0.4}, (False, "BROKEN: 0.4, at least 0.5"), id="too low"),
        pytest.param(RATE, {"a": float("nan")}, (False, "BROKEN: nan, at least 0.5"), id="no number"),
        pytest.param({"name": "a"}, {"a": 1}, (True, ""), id="no limit"),
    ],
)
def test_only_a_limit_fails_a_figure(entry, figures, want):
    assert judge(entry, figures) == want


def test_each_rpc_and_verb_is_timed():
    rpcs = {path.rpartition("/")[2] for path in RIGHTS if path.startswith("/berth.")}
    timed = {" ".join(name.partition(" (")[0].split()[:2]) for name in ROWS}
    assert timed | UNTIMED == rpcs | {f"berth {verb}" for verb in VERBS}


def test_each_limit_refers_to_a_figure():
    referred = {entry.get("limit", {}).get("of") for entry in ENTRIES.values()}
    assert referred - ENTRIES.keys() == {None, "yardstick"}


@pytest.mark.costly
def test_the_busy_leader_gets_every_read():
    called = {method for method, _request in Callers(pod_json("waiting")).requests.values()}
    assert {path.rpartition("/")[2] for path in READS} <= called


@pytest.mark.parametrize("name", WITH_GOALS)
def test_the_manual_shows_each_goal_with_its_limit(name):
    page = (ROOT / "docs/contributing/benchmarks.md").read_text()
    [row] = [line for line in page.splitlines() if line.startswith(f"| `{name}` |")]
    [(side, goal)] = ENTRIES[name]["goal"].items()
    assert row.endswith(f"| {side.replace('_', ' ')} {goal} | {ENTRIES[name]['limit'][side]} |")


def test_an_interrupted_publication_resumes(tmp_path):
    first = iter([1, 2])
    second = iter([3])
    measurements = {"first": partial(next, first), "second": partial(next, iter([]))}
    with pytest.raises(StopIteration):
        collect(measurements, tmp_path)
    measurements["second"] = partial(next, second)
    assert collect(measurements, tmp_path) == {"first": 1, "second": 3}
    assert collect(measurements, tmp_path, again=["first"]) == {"first": 2, "second": 3}


def test_each_published_table_is_written_between_its_markers():
    results = defaultdict(lambda: defaultdict(lambda: (0.004, 0.008, 0.5)), calls=["| calls |"], setting=setting())
    results |= {"memory-20": 130, "memory-200": 200}
    results |= {f"programs-{name}": [120, 60, 90] for name in programs.CASES}
    page = tables.filled(PAGE.read_text(), results)
    assert tables.filled(page, results) == page
    assert "| median wait in a stream of 25 Runs a second, ms | 4 | 8 | 2 |\n" in page
    assert "| in ten namespaces | 0.004 | 0.008 | 0.5 |\n" in page
    assert "| none | 120 | 60 | 90 | 420 |\n" in page
    with pytest.raises(ValueError, match="must mark each of"):
        tables.filled(page.replace("measured: pods", ""), results)


@pytest.mark.parametrize("name", re.findall(r"^bench\.([a-z-]+) =", (ROOT / "Makefile").read_text(), re.MULTILINE))
def test_no_variable_of_another_target_gives_a_benchmark_an_argument(name):
    command = ["make", "--dry-run", "--assume-old=venv", "bench", f"NAME={name}"]
    bare = {"PATH": os.environ["PATH"]}
    shown = subprocess.run(command, cwd=ROOT, env=bare, capture_output=True, check=True)  # noqa: S603 -- our Makefile
    _module, *arguments = shown.stdout.decode().rpartition(" -m ")[2].split()
    assert arguments == (["--chart", "build/peers.svg"] if name == "peers" else [])
