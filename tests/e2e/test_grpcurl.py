"""Manual use of grpcurl, which has none of our proto files and relies on reflection."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from testkit.e2e.process import ANY_PORT, DEADLINE, process, serving
from testkit.e2e.shell import run_in_shell
from testkit.pods import node_json, pod_json
from testkit.programs import needs


@pytest.fixture(scope="module")
def grpcurl() -> str:
    return needs.tool("grpcurl", "make grpcurl")


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    """The address of a server whose driver is off."""
    with serving("--driver", "off") as (_, where):
        yield where


def call(grpcurl: str, *words: str) -> str:
    """Run grpcurl and return what it prints."""
    done = subprocess.run(  # noqa: S603 -- words of the tests
        [grpcurl, "-plaintext", *words], capture_output=True, text=True, timeout=DEADLINE, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def score(grpcurl: str, address: str, name: str) -> dict[str, Any]:
    """Call Score for a Run in namespace `data`."""
    ask = json.dumps({"item": {"run": {"namespace": "data", "name": name}}})
    answer: dict[str, Any] = json.loads(call(grpcurl, "-d", ask, address, "berth.v1.PlacementService/Score"))
    return answer


def test_it_lists_the_services(grpcurl: str, address: str) -> None:
    assert call(grpcurl, address, "list").split() == [
        "berth.v1.GroupService",
        "berth.v1.InspectionService",
        "berth.v1.PlacementService",
        "berth.v1.QueueService",
        "grpc.health.v1.Health",
        "grpc.reflection.v1alpha.ServerReflection",
    ]


def test_it_describes_a_method_and_its_request(grpcurl: str, address: str) -> None:
    assert "rpc Score ( .berth.v1.ScoreRequest ) returns ( .berth.v1.ScoreResponse );" in call(
        grpcurl, address, "describe", "berth.v1.PlacementService.Score"
    )
    assert "repeated string candidates = 4;" in call(grpcurl, address, "describe", "berth.v1.ScoreRequest")


@pytest.mark.parametrize(
    ("symbol", "want"),
    [
        pytest.param("PlacementService", "// Chooses a candidate for an item", id="service"),
        pytest.param("QueueService.Pop", "// Pop takes the next items", id="method"),
        pytest.param("ScoreRequest", "// The most rows to return.", id="message"),
        pytest.param("Diagnosis.feasible", "// How many candidates can take the item.", id="field"),
        pytest.param("BindOutcome", "// The item was on that candidate already.", id="enum"),
    ],
)
def test_it_shows_the_comments(grpcurl, address, symbol, want):
    assert want in call(grpcurl, address, "describe", f"berth.v1.{symbol}")


@pytest.mark.parametrize("name", [pytest.param("etl-orders", id="waiting"), pytest.param("train-llm", id="placed")])
def test_it_prints_the_scores_of_every_plugin(name: str, grpcurl: str, address: str) -> None:
    """For both a pending and an assigned Run, each candidate's total is the sum of its weighted scores."""
    answer = score(grpcurl, address, name)
    scored = [row for row in answer["rows"] if "rejection" not in row]
    assert answer["chosen"] == scored[0]["candidate"]
    for row in scored:
        assert [each["plugin"] for each in row["scores"]] == ["PreferredRunAffinity", "LeastLoaded"]
        assert int(row.get("total", 0)) == sum(int(each.get("weighted", 0)) for each in row["scores"])


def test_it_prints_why_a_run_waits(grpcurl: str, address: str) -> None:
    """The diagnosis has a message with counts, and the nearest miss."""
    answer = score(grpcurl, address, "aggregate-decade")
    assert "chosen" not in answer
    assert answer["diagnosis"]["message"].startswith("0/8 runtime pods: ")
    assert answer["diagnosis"]["reasons"][0]["nearest_miss"].startswith("memory: needs ")


def test_a_unix_socket_can_be_called(grpcurl: str, sockets: Path) -> None:
    """The address works in the form that berth-server accepts and prints."""
    address = f"unix://{sockets / 'berth.sock'}"
    with serving("--listen", address):
        assert "berth.v1.PlacementService" in call(grpcurl, address, "list")


@pytest.mark.parametrize("shown_address", ["tcp", "unix"])
def test_the_line_that_show_prints_works_when_pasted(shown_address: str, grpcurl: str, sockets: Path) -> None:
    """The command runs unchanged in a shell, and returns the diagnosis of a pending Run."""
    listen = "127.0.0.1:0" if shown_address == "tcp" else f"unix://{sockets / 'berth.sock'}"
    with serving("--show", "--listen", listen) as (server, _):
        while (line := server.line()) is not None and not line.endswith("berth.v1.PlacementService/Score\n"):
            pass
        pasted = "\n".join(server.said[-2:])
        assert json.loads(run_in_shell(pasted, grpcurl))["diagnosis"]["considered"] == 8


def test_a_deployment_on_a_dump_from_stdin(grpcurl: str) -> None:
    """The output of `kubectl get nodes,pods -A -o json` is enough to ask where a Pod would go, and why not."""
    items = [node_json("free"), node_json("full"), pod_json(cpu="2", on="full", scheduler="default-scheduler")]
    deployment = {"kind": "Deployment", "spec": {"template": {"spec": pod_json()["spec"]}}}
    with process("--cluster", "-", "--show", "--listen", ANY_PORT, "--metrics-listen", "off") as server:
        assert server.popen.stdin is not None
        json.dump({"apiVersion": "v1", "kind": "List", "items": items}, server.popen.stdin)
        server.popen.stdin.close()
        ask = json.dumps({"item": {"manifest": deployment}})
        answer = json.loads(call(grpcurl, "-d", ask, server.until_serving(), "berth.v1.PlacementService/Filter"))
    diagnosis = answer["diagnosis"]
    assert (diagnosis["feasible"], [each["reason"] for each in diagnosis["reasons"]]) == (1, ["InsufficientCPU"])


@pytest.mark.parametrize("brief", [False, True], ids=["plain", "brief"])
def test_each_answer_is_enough_for_the_next_call(grpcurl: str, *, brief: bool) -> None:
    with serving("--driver", "off") as (_, address):

        def ask(method: str, **request: Any) -> Any:
            return json.loads(call(grpcurl, "-d", json.dumps(request), address, f"berth.v1.PlacementService/{method}"))

        filtered = ask("Filter", item={"run": {"namespace": "data", "name": "my-task"}}, brief=brief)
        scored = ask("Score", item=filtered["item"], brief=brief)
        reserved = ask("Reserve", item=scored["item"], candidate=scored["chosen"])
        bound = ask("Bind", reservation_id=reserved["reservation"]["id"])
    assert filtered["item"] == scored["item"]
    assert (bound["outcome"], bound["candidate"]) == ("BIND_OUTCOME_BOUND", scored["chosen"])


def test_a_brief_score_has_the_uid_of_each_row(grpcurl: str, address: str) -> None:
    ask = json.dumps({"item": {"run": {"namespace": "data", "name": "my-task"}}, "brief": True})
    uids = json.loads(call(grpcurl, "-d", ask, address, "berth.v1.PlacementService/Score"))["uids"]
    rows = score(grpcurl, address, "my-task")["rows"]
    assert uids == {row["candidate"]["name"]: row["candidate"]["uid"] for row in rows}


def test_a_brief_score_fits_on_a_screen(grpcurl: str, address: str) -> None:
    ask = json.dumps({"item": {"run": {"namespace": "data", "name": "etl-orders"}}, "limit": 3, "brief": True})
    printed = call(grpcurl, "-d", ask, address, "berth.v1.PlacementService/Score")
    rows = score(grpcurl, address, "etl-orders")["rows"][:3]
    assert json.loads(printed)["brief"] == [f"{row['candidate']['name']}: {row['total']}" for row in rows]
    assert len(printed.splitlines()) <= 30
