"""`berth top`, `berth doctor`, and how `get -w` compares lists."""

import asyncio
import re
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import Any

import pytest

from berth.cli.doctor.checks import check_health
from berth.cli.get import columns
from berth.cli.get.command import Changes
from berth.cli.top.dashboard import Frame, lines_of
from berth.v1 import inspection_service_pb2 as pb
from berth_server.api.errors import PlacementError, Reason
from berth_server.app.other_schedulers import describe_pause
from berth_server.framework.kinds import Kinds
from testkit.builders import run, runtime_pod, scheduled_ago
from testkit.cli import Cluster, Terminal, berth
from testkit.groups.group_objects import member_pod, pod_group
from testkit.harness import new_metrics
from testkit.kinds import pod_kind
from testkit.pods import ENGINES, POD_PROFILE, SCHEDULING, node_json, pod_json
from testkit.rpc.rig import serving
from testkit.rpc.served_harness import served


def test_top_sums_the_candidates_that_are_ready(tmp_path: Path) -> None:
    """A pool without ready candidates is still shown."""
    pods = [
        runtime_pod("p1"),
        runtime_pod("p2"),
        runtime_pod("p3", ready="False"),
        runtime_pod("q", runtime="go", ready="False"),
    ]
    assert Cluster(tmp_path, *pods, run("a", on=pods[0]), run("b")).ask("top").stdout.splitlines()[2:] == [
        "POOL    READY   RESOURCE   USED   CAPACITY   LOAD",
        "ns/go   0/1     -          -      -          -",
        "ns/py   2/3     runs       1      4          [#####...............]  25%",
        "",
        "WAITING   REASON              FIRST",
        "1         PendingEvaluation   run/b",
    ]


@pytest.mark.parametrize(
    "progress",
    [
        pytest.param({}, id="a running Run"),
        pytest.param({"phase": "Scheduled", "status": scheduled_ago(301)}, id="an unclaimed Run hides the drain"),
    ],
)
def test_top_and_the_list_of_runtimes_count_alike(tmp_path, progress):
    capacity = {"runs": 2, "gpu": 4}
    draining = [runtime_pod(name, capacity=capacity | {"runs": 0}) for name in ("draining", "drained")]
    pods = [runtime_pod("open", capacity=capacity), runtime_pod("unready", capacity=capacity, ready="False"), *draining]
    runs = [run("a", on=draining[0], requests={"gpu": 1}, **progress), run("too-large", requests={"gpu": 5})]
    cluster = Cluster(tmp_path, *pods, *runs)
    listed = cluster.ask("get", "runtimes")
    assert re.search(r"py +1/4 .* gpu 1/5, runs 1/3 ", listed.stdout)
    assert re.search(r"1/4 +gpu +1 +5 .*\n.*1/4 +runs +1 +3 ", cluster.ask("top").stdout)
    assert "BLOCKED Runs are Pending too" in listed.stderr


def test_top_fits_the_terminal() -> None:
    """The pool table is truncated, with a count of the omitted rows."""
    pools = [pb.CandidateSummary(runtime=f"r{number}") for number in range(50)]
    lines = lines_of(Frame(pb.GetServerInfoResponse(), "", pools, [pb.PendingItem(reasons=["Why"])]), 12)
    assert (len(lines), lines[8], lines[-1].split()[1]) == (12, "... and 45 more", "Why")


@pytest.mark.parametrize(
    ("verb", "reason", "want_code", "want"),
    [
        pytest.param("top", Reason.PERMISSION_DENIED, 0, "Not shown: the queue", id="top-without-a-right"),
        pytest.param("doctor", Reason.PERMISSION_DENIED, 0, "you cannot list pending\n", id="doctor-without-a-right"),
        pytest.param("doctor", Reason.NOT_LEADER, 1, "failed   leader", id="doctor-without-a-leader"),
    ],
)
async def test_a_refused_list(
    monkeypatch: pytest.MonkeyPatch, verb: str, reason: Reason, want_code: int, want: str
) -> None:
    """The rest of the output is still shown when the server rejects one list call."""

    async def refuse(*_: object) -> None:
        raise PlacementError(reason, "No.")

    async with serving() as rig:
        monkeypatch.setattr(rig.service, "list_pending", refuse)
        result = await Terminal(str(rig.server.addresses[0]))(verb)
    assert (result.exit_code, want in result.stdout) == (want_code, True), result.output


async def test_doctor_has_one_line_on_placement_beside_the_old_scheduler(monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving() as rig:
        standby = replace(await rig.service.server_info(), leader=False, brake=describe_pause("kruntimes-system"))

        async def server_info() -> object:
            return standby

        async def refuse(*_: object) -> None:
            raise PlacementError(Reason.NOT_LEADER, standby.brake)

        monkeypatch.setattr(rig.service, "server_info", server_info)
        monkeypatch.setattr(rig.service, "queue_stats", refuse)
        result = await Terminal(str(rig.server.addresses[0]))("doctor")
    (line,) = [line for line in result.stdout.splitlines() if " placement " in line]
    assert line.startswith("failed")
    assert "migrating.md" in result.stdout


@pytest.mark.parametrize(("has_right", "want"), [(True, "of namespace a"), (False, "of some Runs")], ids=str)
async def test_doctor_names_the_paused_namespaces_if_it_may(monkeypatch, has_right, want) -> None:
    async with serving() as rig:
        info = replace(await rig.service.server_info(), brake="of some Runs")
        stats = replace(await rig.service.queue_stats(), brake="of namespace a")

        async def queue_stats() -> object:
            if not has_right:
                raise PlacementError(Reason.PERMISSION_DENIED, "no.")
            return stats

        monkeypatch.setattr(rig.service, "server_info", partial(asyncio.sleep, 0, info))
        monkeypatch.setattr(rig.service, "queue_stats", queue_stats)
        result = await Terminal(str(rig.server.addresses[0]))("doctor")
    assert (result.exit_code, f"paused: {want}" in result.stdout) == (1, True), result.output


async def test_doctor_on_a_standby_reports_the_leaders_brake(monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving() as rig:
        standby = replace(await rig.service.server_info(), leader=False, brake="")
        paused = replace(await rig.service.queue_stats(), brake="binds are refused")
        monkeypatch.setattr(rig.service, "server_info", partial(asyncio.sleep, 0, standby))
        monkeypatch.setattr(rig.service, "queue_stats", partial(asyncio.sleep, 0, paused))
        result = await Terminal(str(rig.server.addresses[0]))("doctor")
    assert (result.exit_code, "paused: binds are refused" in result.stdout) == (1, True), result.output


async def test_doctor_notices_clock_skew() -> None:
    """The fake answers with a fixed time in the past."""
    async with serving() as rig:
        assert "warning  clock" in (await Terminal(str(rig.server.addresses[0]))("doctor")).stdout


def test_doctor_on_files_checks_only_the_cluster(tmp_path: Path) -> None:
    """The output has no checks of the in-process server."""
    small = runtime_pod("p1", capacity={"runs": 1})
    cluster = Cluster(tmp_path, small, run("a", on=small), run("b", on=small))
    result = cluster.ask("doctor")
    assert (result.exit_code, result.stdout.splitlines()[:-1]) == (
        0,
        [
            f"ok       source       read {cluster.path}; no Berth server was checked",
            "warning  capacity     overcommitted candidates: 1",
        ],
    )


def test_doctor_finds_a_partly_bound_gang(tmp_path: Path) -> None:
    members = member_pod("runs", on="n1"), member_pod("waits", cpu="9")
    result = Cluster(tmp_path, node_json(), pod_group(minimum=2), *members).ask("doctor")
    assert "warning  groups       groups bound below their minimum: 1" in result.stdout.splitlines()


def test_doctor_without_a_server() -> None:
    """It reports one failure, with a remedy."""
    result = berth("doctor", "-s", "unix:///nowhere", "--timeout", "0.2s")
    assert (result.exit_code, [line.split()[0] for line in result.stdout.splitlines()]) == (1, ["failed", "->"])


@pytest.mark.parametrize(
    ("change", "want"),
    [
        pytest.param({}, {}, id="healthy"),
        pytest.param({"version": "99.0.0"}, {"version": "warning"}, id="version-skew"),
        pytest.param({"synced": False}, {"view": "failed"}, id="not-synced"),
        pytest.param({"views": [{"age": {"seconds": 600}}]}, {"view": "failed"}, id="stale"),
        pytest.param({"views": [{"undecodable": 1}]}, {"objects": "warning"}, id="undecodable"),
        pytest.param({"counts": {"overcommitted_candidates": 1}}, {"capacity": "warning"}, id="overcommitted"),
        pytest.param({"counts": {"unguarded_candidates": 1}}, {"neighbours": "warning"}, id="unguarded"),
        pytest.param({"counts": {"partly_bound_groups": 1}}, {"groups": "warning"}, id="partly-bound"),
        pytest.param({"counts": {"device_conflicts": 1}}, {"devices": "warning"}, id="device-twice"),
        pytest.param({"counts": {"memory_peak_bytes": 7, "memory_limit_bytes": 10}}, {}, id="enough-memory"),
        pytest.param(
            {"counts": {"memory_peak_bytes": 8, "memory_limit_bytes": 10}}, {"memory": "warning"}, id="memory"
        ),
        pytest.param(
            {"counts": {"partly_bound_groups": 1}, "cluster": {"name": "demo.yaml"}}, {}, id="trouble-in-files"
        ),
        pytest.param(
            {"counts": {"partly_bound_groups": 1}, "cluster": {"name": "prod", "api_server": "https://prod"}},
            {"groups": "warning"},
            id="trouble-in-a-named-cluster",
        ),
        pytest.param({"brake": "403"}, {"placement": "failed"}, id="brake"),
        pytest.param({"views": [{"kind": "Run", "absent": "NotServed"}]}, {"runs": "failed"}, id="no-crd"),
        pytest.param(
            {"views": [{"kind": "Run", "absent": "NotServed"}, {"kind": "Namespace"}]}, {}, id="pods-need-no-crd"
        ),
    ],
)
def test_doctor_judges_the_server(change: dict[str, Any], want: dict[str, str]) -> None:
    """Each problem has a remedy."""
    info = pb.GetServerInfoResponse(**{"version": version("berth-scheduler"), "synced": True, **change})
    assert {each.check: each.state.value for each in check_health(info) if each.remedy} == want


def test_a_watch_prints_only_changes(capsys: pytest.CaptureFixture[str]) -> None:
    """A row whose age grows is not a change. The same name in two namespaces gives two rows."""
    changes = Changes(columns.RUNS, columns.NAMES["runs"], "table", namespaces=True, headers=False)
    for minute, phases in enumerate(({"x": "Pending"}, {"x": "Pending", "y": "Pending"}, {"y": "Running"})):
        rows: list[Any] = [
            {"key": {"namespace": namespace, "name": "a"}, "phase": phase, "created_at": {"seconds": 1}}
            for namespace, phase in phases.items()
        ]
        changes.show(
            [pb.RunSummary(**each) for each in rows], datetime.fromtimestamp(1, UTC) + timedelta(minutes=minute)
        )
    got = [line.split()[:2] for line in capsys.readouterr().out.splitlines()]
    assert got == [["ADDED", "x"], ["ADDED", "y"], ["MODIFIED", "y"], ["DELETED", "x"]]


@pytest.mark.parametrize("verb", ["top", "doctor", "version", "get nodes", "get pods", "get pending", "why pod/a"])
async def test_a_server_without_runs(verb):
    """With `kinds.run.mode: off`, no verb asks about Runs unless the user does."""
    kinds = Kinds([pod_kind(SCHEDULING)])
    options = {"kinds": kinds, "engines": {"Pod": ENGINES["Pod"]}, "metrics": new_metrics(kinds, POD_PROFILE)}
    async with served(node_json(), pod_json(namespace="ns"), **options) as (_, server):
        await server.set_synced(synced=True)
        result = await Terminal(str(server.addresses[0]))(*verb.split())
    assert result.exit_code == 0, result.output
