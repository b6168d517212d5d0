"""`berth get` and `berth describe`: columns, output formats, names and missing objects."""

import json
import re
from pathlib import Path

import pytest
import yaml

from berth.cli.get.columns import position
from berth.v1.inspection_service_pb2 import PendingItem
from testkit.builders import ago, run, runtime_pod
from testkit.cli import Cluster, berth
from testkit.pods import node_json, pod_json

P1 = runtime_pod("p1", capacity={"runs": 4, "memory": "16Gi"}, node="n1")
STALE = runtime_pod("p2", stamp=ago(60), capacity={"runs": 1})
BUSY = run("busy", on=P1, requests={"memory": "4Gi"})
IDLE = run("idle", requests={"runs": 2})
OTHER = run("other", namespace="elsewhere")


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    """Two Runtime Pods, three Runs, a Node and a Pod."""
    return Cluster(tmp_path, P1, STALE, BUSY, IDLE, OTHER, node_json("n1"), pod_json("web", on="n1"))


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("arguments", "want"),
    [
        pytest.param(
            ["runs"],
            """
NAME   RUNTIME   PHASE     POD   MODE   AGE   MESSAGE
busy   py        Running   p1    -      59s   -
idle   py        Pending   -     -      59s   -
""",
            id="runs",
        ),
        pytest.param(
            ["runs", "-A", "--no-headers"],
            """
elsewhere   other   py   Pending   -    -      59s   -
ns          busy    py   Running   p1   -      59s   -
ns          idle    py   Pending   -    -      59s   -
""",
            id="all-namespaces-without-headers",
        ),
        pytest.param(
            ["run", "busy", "-o", "wide"],
            """
NAME   RUNTIME   PHASE     POD   MODE   AGE   ATTEMPT   REQUESTS               UID       MESSAGE
busy   py        Running   p1    -      59s   1         memory=4Gi, runs=1     ns/busy   -
""",
            id="one-run-wide",
        ),
        pytest.param(
            ["pods", "web"],
            """
NAME   PHASE     NODE   AGE   MESSAGE
web    Running   n1     59s   -
""",
            id="pods",
        ),
        pytest.param(
            ["candidates"],
            """
NAME   RUNTIME   STATUS           USE
p1     py        Available        memory 4Gi/16Gi, runs 1/4
p2     py        StaleHeartbeat   runs 0/1
""",
            id="candidates",
        ),
        pytest.param(
            ["nodes"],
            """
NAME   STATUS      USE   TAINTS
n1     Available   cpu 1/2, memory 0/8Gi, pods 2/110   -
""",
            id="nodes",
        ),
        pytest.param(
            ["pending"],
            """
ITEM       STATE    POSITION   ATTEMPTS   WAIT   REASON   PRIORITY   MESSAGE
run/idle   ACTIVE   2          0          -      -        0          -
""",
            id="pending",
        ),
        pytest.param(["runs", "-A", "-o", "name"], "\nrun/other\nrun/busy\nrun/idle\n", id="names"),
        pytest.param(["candidates", "p2", "-o", "name"], "\ncandidate/p2\n", id="names-of-candidates"),
    ],
)
def test_tables(cluster: Cluster, arguments: list[str], want: str) -> None:
    result = cluster.ask("get", *arguments)
    squeezed = [line.split() for line in result.stdout.splitlines()]
    assert (squeezed, result.exit_code) == ([line.split() for line in want.strip().splitlines()], 0)


@pytest.mark.parametrize("form", ["json", "yaml"])
def test_data(cluster: Cluster, form: str) -> None:
    """JSON and YAML output have the API's fields, under their JSON names."""
    result = cluster.ask("get", "runs", "busy", "-o", form)
    content = json.loads(result.stdout) if form == "json" else yaml.safe_load(result.stdout)
    (row,) = content["runs"]
    assert (row["key"]["name"], row["assigned"]["name"], row["createdAt"]) == ("busy", "p1", ago(60))


def test_columns_are_aligned(cluster: Cluster) -> None:
    """Each column starts at the same offset as its header."""
    head, *rows = cluster.ask("get", "runs").stdout.splitlines()
    for word in ("RUNTIME", "PHASE", "AGE"):
        assert {row[head.index(word) - 1] for row in rows} == {" "}
        assert all(row[head.index(word)] != " " for row in rows)


@pytest.mark.parametrize(
    ("arguments", "want"),
    [
        pytest.param(["reservations"], (0, "No reservations found in namespace ns.\n"), id="nothing"),
        pytest.param(["reservations", "-A"], (0, "No reservations found.\n"), id="nothing-anywhere"),
        pytest.param(
            ["runs", "busy", "nope"], (1, "error: there are no runs named nope in namespace ns\n"), id="no-such-name"
        ),
    ],
)
def test_what_is_not_there(cluster: Cluster, arguments: list[str], want: tuple[int, str]) -> None:
    """An empty list exits with 0 and an unknown name with 1. Both messages go to stderr."""
    result = cluster.ask("get", *arguments)
    assert (result.exit_code, result.stderr) == want


def test_names_that_can_not_be_asked_for(cluster: Cluster) -> None:
    """Pending items can be listed, but not selected by name."""
    result = cluster.ask("get", "pending", "idle")
    assert (result.exit_code, "pending cannot be selected by name" in result.stderr) == (2, True)


def test_control_characters_do_not_reach_the_terminal(tmp_path: Path) -> None:
    """Escape sequences in a tenant's message must not control another user's terminal."""
    spoiled = run("a", status={"message": "\x1b[2Jgone\nand more"})
    shown = Cluster(tmp_path, P1, spoiled).ask("get", "runs").stdout
    assert "\x1b" not in shown
    assert len(shown.splitlines()) == 2


def test_describes_an_item(cluster: Cluster) -> None:
    """The output has the item's fields, followed by the explanation of its state."""
    lines = cluster.ask("describe", "run/idle").stdout.splitlines()
    assert lines[:4] == ["Name:       idle", "Namespace:  ns", "UID:        ns/idle", "Runtime:    py"]
    assert lines[-2] == "PendingEvaluation: Run ns/idle fits on p1, but its scheduler has not placed it."


def test_describes_a_candidate(cluster: Cluster) -> None:
    """The output has the capacity of each resource, and the items that use it."""
    words = [line.split() for line in cluster.ask("describe", "candidate/p1").stdout.splitlines()]
    assert ["memory", "16Gi", "4Gi", "12Gi"] in words
    assert ["ns", "busy", "-", "Running", "memory=4Gi,", "runs=1"] in words
    node = [line.split() for line in cluster.ask("describe", "node/n1").stdout.splitlines()]
    assert ["ns", "web", "Running", "cpu=1,"] in [row[:4] for row in node]


@pytest.mark.parametrize(
    ("what", "want"),
    [
        pytest.param("run/nope", (1, "error: there is no Run ns/nope\n"), id="item"),
        pytest.param("candidate/nope", (1, "error: there is no candidate nope in namespace ns\n"), id="candidate"),
        pytest.param("node/nope", (1, "error: there is no node nope\n"), id="node"),
    ],
)
def test_describes_nothing_that_is_not_there(cluster: Cluster, what: str, want: tuple[int, str]) -> None:
    result = cluster.ask("describe", what)
    assert (result.exit_code, result.stderr) == want


@pytest.mark.parametrize("what", ["idle", "job/idle", "run/"])
def test_describe_needs_a_kind(what: str) -> None:
    """The usage error shows the accepted forms."""
    result = berth("describe", what)
    assert (result.exit_code, "write run/NAME, pod/NAME, group/NAME, candidate/NAME, node/NAME" in result.stderr) == (
        2,
        True,
    )


@pytest.mark.parametrize("form", ["json", "yaml"])
@pytest.mark.parametrize("what", ["runs", "candidates"])
def test_maps_are_printed_in_order(tmp_path: Path, what: str, form: str) -> None:
    """The same state prints the same text, so that two outputs can be compared."""
    amounts = {f"resource-{letter}": 1 for letter in "hcfadgbe"}
    cluster = Cluster(tmp_path, runtime_pod("p", capacity=amounts), run("r", requests=amounts))
    assert re.findall(r"resource-\w", cluster.ask("get", what, "-o", form).stdout) == sorted(amounts)


@pytest.mark.parametrize(("state", "in_pool", "want"), [("UNSCHEDULABLE", 2, 2), ("ACTIVE", 2, 9)])
def test_a_waiting_item_has_its_position_in_its_pool(state, in_pool, want):
    assert position(PendingItem(state=f"PENDING_STATE_{state}", position=9, pool_position=in_pool)) == want


@pytest.mark.parametrize("phase", ["Succeeded", "Failed", "Timeout", "Cancelled"])
def test_a_run_that_has_ended_shows_its_pod_but_is_not_listed_on_it(tmp_path: Path, phase: str) -> None:
    cluster = Cluster(tmp_path, P1, run("over", on=P1, phase=phase))
    assert cluster.ask("get", "runs", "--no-headers").stdout.split()[:4] == ["over", "py", phase, "p1"]
    assert re.search(r"Runtime Pod: +p1", cluster.ask("describe", "run/over").stdout)
    assert "over" not in cluster.ask("describe", "candidate/p1").stdout.split()


def test_a_run_that_still_runs_has_not_ended_on_its_pod(tmp_path: Path) -> None:
    listed = Cluster(tmp_path, P1, run("busy", on=P1)).ask("get", "runs", "-o", "json").stdout
    assert ('"assigned"' in listed, '"endedOn"' in listed) == (True, False)
