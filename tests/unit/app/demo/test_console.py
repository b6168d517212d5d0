"""The demo console's terminal output, mostly for the quickstart cluster."""

import asyncio
import json
import shlex
import shutil
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import click
import pytest

from berth.cli import main
from berth_server.api.ports import ObjectRef
from berth_server.api.results import ItemSummary
from berth_server.app.demo.console import WIDTH, Console, describe_item_changes
from berth_server.app.demo.welcome import welcome
from berth_server.app.wiring import Parts, build_parts
from berth_server.config.addresses import TcpAddress, UnixAddress
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.driver.loop import Driver
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.objects.candidate import CandidateRef, PoolKey
from testkit.fakes.log import NullLog
from testkit.paths import QUICKSTART
from testkit.pods import node_json, pod_json

PORT = TcpAddress("127.0.0.1", 50051)


@asynccontextmanager
async def placed() -> AsyncIterator[Parts]:
    """Start everything but gRPC on the quickstart, and place what can be placed."""
    parts = build_parts(Settings(cluster=str(QUICKSTART), metrics_listen=None), Config(), NullLog())
    await parts.service.start()
    driver = Driver(parts.service, NullLog())
    while await driver.step(wait=0):
        await driver.wait_for_attempts()
    yield parts
    await parts.service.drain()
    await parts.service.stop()


async def picture(parts: Parts, *addresses: TcpAddress | UnixAddress, driven: bool = True) -> list[str]:
    """Return the lines that the console prints for a static cluster."""
    said: list[str] = []
    await asyncio.wait_for(
        Console(parts.service, parts.inspector, parts.origin, addresses or (PORT,), said.append).run(driven=driven), 30
    )
    return "\n".join(said).splitlines()


def command_in(lines: list[str]) -> list[str]:
    """Return the printed grpcurl command, split as a shell would split it."""
    start = next(number for number, line in enumerate(lines) if "grpcurl" in line and line.endswith("\\"))
    return shlex.split(lines[start].removesuffix("\\") + lines[start + 1])


@pytest.mark.parametrize(
    ("options", "want"),
    [
        pytest.param(
            {}, "with the time fixed at 2026-01-01T00:00:00Z (the last heartbeat of Pod data/python-3)", id="fixed"
        ),
        pytest.param({"as_of": "now"}, "in real time (--as-of now)", id="now"),
        pytest.param(
            {"play": 20.0},
            "in real time (its timestamps were moved from 2026-01-01T00:00:00Z to the present)",
            id="play",
        ),
    ],
)
async def test_the_first_line_says_that_the_cluster_is_simulated_and_at_what_time(options, want) -> None:
    parts = build_parts(Settings(cluster=str(QUICKSTART), metrics_listen=None, **options), Config(), NullLog())
    assert parts.origin == f"a simulated cluster from {QUICKSTART}, {want}"


async def test_it_tells_where_everything_is_and_why_the_rest_waits() -> None:
    """The output lists Pods, waiting Runs and Runs that Berth failed, and no line exceeds WIDTH."""
    async with placed() as parts:
        lines = await picture(parts)
    text = "\n".join(lines)
    assert max(len(line) for line in lines) <= WIDTH
    assert "data/gpu-1      runs 1/4, gpu 4/4, memory 48Gi/64Gi   train-llm" in lines
    assert "data/python-8   runs 0/8, memory 0/16Gi               (StaleHeartbeat)" in lines
    assert "web/resize-images       0/0 runtime pods: NoRuntimePods" in lines
    assert any(line.startswith("data/half-a-run ") and "spec.resources.requests" in line for line in lines)
    assert "data/etl-orders" not in text, "it is placed"
    assert "more\n" in text, "not all names of a busy Pod fit"


@pytest.mark.costly
async def test_the_gang_waits_and_then_starts_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    """The `make run` scenario: the Run that blocks the gang is deleted after the overview is printed."""
    monkeypatch.setattr("berth_server.app.demo.console.TICK_SECONDS", 0.05)
    said = asyncio.Queue[str]()

    async def line_with(text: str) -> str:
        while text not in (line := await said.get()):
            pass
        return line

    async with asyncio.timeout(60), placed() as parts, asyncio.TaskGroup() as tasks:
        service = parts.service
        assert isinstance(service.store, EmbeddedStore)
        console = Console(service, parts.inspector, parts.origin, (PORT,), said.put_nowait, live=True)
        running = [
            tasks.create_task(each)
            for each in (console.run(driven=True), service.timers.keep(), Driver(parts.service, NullLog()).run())
        ]
        assert (await line_with("lab/solver ")).endswith("  rack-a1 lacks 1 member: needs 8 gpu, has 6 free")
        await service.store.delete(ObjectRef("Run", "lab", "calibrate"))
        assert (await line_with("group lab/solver")).endswith("starts with 4 of 4 members")
        for task in running:
            task.cancel()


async def test_it_tells_what_is_wrong_with_a_node(tmp_path: Path) -> None:
    """Cordoned and overcommitted Nodes are marked. Memory is rounded, and counts are not."""
    whole, cordoned = node_json("n1", cpu="3920m"), node_json("n2", unschedulable=True)
    whole["status"]["allocatable"] |= {"memory": "16237532Ki", "zz/tokens": "123456789"}
    manifests = {"kind": "List", "items": [whole, cordoned, pod_json("big", on="n1", cpu="5")]}
    file = tmp_path / "cluster.json"
    file.write_text(json.dumps(manifests))
    parts = build_parts(Settings(cluster=str(file), metrics_listen=None), Config(), NullLog())
    await parts.service.start()
    lines = await picture(parts)
    await parts.service.stop()
    assert [" ".join(line.split()) for line in lines if line.startswith(("n1 ", "n2 "))] == [
        "n1 pods 1/110, cpu 5/3920m, memory 0/15.4Gi, zz/tokens 0/117.7… (overcommitted), ns/big",
        "n2 pods 0/110, cpu 0/2, memory 0/8Gi (cordoned)",
    ]


async def test_long_names_fit_the_width(tmp_path: Path) -> None:
    """Cells are cut, the columns stay aligned, and the Pods that are left out are counted."""
    node = "n" * 200
    pods = [pod_json(f"{'p' * 100}-{number}", on=node) for number in range(3)]
    file = tmp_path / "cluster.json"
    file.write_text(json.dumps({"kind": "List", "items": [node_json(node, cpu="8"), *pods]}))
    parts = build_parts(Settings(cluster=str(file), metrics_listen=None), Config(), NullLog())
    await parts.service.start()
    lines = await picture(parts)
    await parts.service.stop()
    head, row = (line for line in lines if line.startswith(("NODE", "nnn")))
    assert len(row) <= WIDTH
    assert row.index("pods 3/") == head.index("USE")
    assert row.endswith("…, +2 more")


async def test_without_a_driver_each_run_is_told_where_it_would_go() -> None:
    """Printing the overview places nothing."""
    parts = build_parts(Settings(cluster=str(QUICKSTART), metrics_listen=None), Config(), NullLog())
    await parts.service.start()
    lines = await picture(parts, driven=False)
    later = await picture(parts, driven=False)
    await parts.service.stop()
    assert any(line.startswith("data/etl-orders ") and "would go to python-" in line for line in lines)
    assert later == lines


async def test_a_long_list_ends_with_what_was_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """A cluster of thousands does not fill the screen."""
    monkeypatch.setattr("berth_server.app.demo.console.ROWS", 2)
    async with placed() as parts:
        lines = await picture(parts)
    start = next(number for number, line in enumerate(lines) if line.startswith("WAITING RUN"))
    assert lines[start + 1].startswith("data/aggregate-decade ")
    assert lines[start + 3] == "and 17 more"
    assert "and 24 more" in lines, "Pods"


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("addresses", "want_target"),
    [
        pytest.param([PORT], ["127.0.0.1:50051"], id="port"),
        pytest.param([UnixAddress(Path("/run/b.sock")), PORT], ["127.0.0.1:50051"], id="port-before-socket"),
        pytest.param([UnixAddress(Path("/run/b.sock"))], ["unix:///run/b.sock"], id="socket"),
    ],
)
async def test_the_command_can_be_pasted(addresses: list[TcpAddress | UnixAddress], want_target: list[str]) -> None:
    """The command targets this server and names a waiting Run."""
    async with placed() as parts:
        words = command_in(await picture(parts, *addresses))
    assert words[1:3] == ["-plaintext", "-d"]
    assert json.loads(words[3]) == {"item": {"run": {"namespace": "data", "name": "aggregate-decade"}}}
    assert words[4:] == [*want_target, "berth.v1.PlacementService/Score"]


@pytest.mark.costly
async def test_it_names_the_grpcurl_that_is_there(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The virtual environment's grpcurl is preferred to the one on PATH. If there is none, a hint is printed."""
    monkeypatch.setattr(sys, "executable", str(tmp_path / "bin" / "python"))
    monkeypatch.setenv("PATH", str(tmp_path / "path"))
    hint = "  (grpcurl is not installed; see https://github.com/fullstorydev/grpcurl)"
    commands = {None: "grpcurl", tmp_path / "path": "grpcurl", tmp_path / "bin": f"{tmp_path}/bin/grpcurl"}
    for place, want_command in commands.items():
        if place is not None:
            place.mkdir()
            (place / "grpcurl").touch(mode=0o755)
        async with placed() as parts:
            lines = await picture(parts)
        assert (hint in lines) == (place is None)
        assert command_in(lines)[0] == want_command
    monkeypatch.chdir(tmp_path)
    async with placed() as parts:
        assert command_in(await picture(parts))[0] == "bin/grpcurl"


@pytest.mark.costly
async def test_in_a_checkout_it_names_the_target_that_installs_grpcurl(tmp_path, monkeypatch):
    (tmp_path / "Makefile").touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "executable", str(tmp_path / ".venv/bin/python"))
    monkeypatch.setenv("PATH", str(tmp_path / "path"))
    async with placed() as parts:
        lines = await picture(parts)
    assert "  (grpcurl is not installed; `make grpcurl` installs it, with Go or micromamba)" in lines
    assert command_in(lines)[0] == ".venv/bin/grpcurl"


def run(name: str, phase: str, pod: str = "") -> ItemSummary:
    """Build a Run as the view has it."""
    return ItemSummary(
        kind="Run",
        namespace="n",
        name=name,
        uid=name,
        version=1,
        pool=PoolKey("Run", "n", "python"),
        phase=phase,
        assigned=CandidateRef(pod) if pod else None,
        requests={},
        attempt=1,
        created_at=None,
        message="",
        fault="",
    )


@pytest.mark.parametrize(
    ("before", "after", "want_lines"),
    [
        pytest.param([run("a", "Pending")], [run("a", "Pending")], [], id="nothing-changed"),
        pytest.param(
            [run("a", "Pending"), run("b", "Pending")],
            [run("a", "Scheduled", "p"), run("b", "Pending")],
            ["12:00:00    1 waiting    1 starting    0 running    0 finished", "          placed: n/a on p"],
            id="placed",
        ),
        pytest.param(
            [run("a", "Scheduled", "p")],
            [run("a", "Running", "p")],
            ["12:00:00    0 waiting    0 starting    1 running    0 finished"],
            id="starting-is-no-second-placement",
        ),
        pytest.param(
            [run("a", "Running", "p"), run("b", "Pending")],
            [run("a", "Succeeded"), run("b", "Scheduled", "p")],
            [
                "12:00:00    0 waiting    1 starting    0 running    1 finished",
                "          placed: n/b on p",
                "          finished: n/a",
            ],
            id="one-leaves-room-for-the-other",
        ),
        pytest.param(
            [run("a", "Pending")],
            [],
            ["12:00:00    0 waiting    0 starting    0 running    0 finished"],
            id="deleted",
        ),
    ],
)
def test_news(before: list[ItemSummary], after: list[ItemSummary], want_lines: list[str]) -> None:
    """Lines are printed only if something changed."""
    assert list(describe_item_changes(before, after, "12:00:00")) == want_lines


def test_much_news_is_three_lines() -> None:
    """Names that do not fit on a line are replaced by a count."""
    before = [run(f"etl-{number}", "Pending") for number in range(40)]
    placed_ones = [replace(each, phase="Scheduled", assigned=CandidateRef("python-1")) for each in before[:20]]
    lines = list(
        describe_item_changes(
            before, [*placed_ones, *(replace(each, phase="Cancelled") for each in before[20:])], "12:00:00"
        )
    )
    assert len(lines) == 3
    assert max(len(line) for line in lines) <= WIDTH
    assert [line.endswith(" more") for line in lines] == [False, True, True]


@pytest.mark.parametrize("address", [PORT, TcpAddress("127.0.0.1", 50052)], ids=["default", "other"])
async def test_the_welcome_is_one_screen_of_commands_that_parse(address):
    printed = []
    async with placed() as parts:
        await welcome(parts.service, parts.inspector, [address], printed.append)
    lines = "\n".join(printed).splitlines()
    assert len(lines) <= 24
    assert any(line.startswith("Runs placed (") and " on " in line for line in lines)
    assert '{"item":{"run":{"namespace":"data","name":"my-task"}},"brief":true}' in lines[-8]
    assert lines[-7] == f"    {address} berth.v1.PlacementService/Score"
    commands = [shlex.split(line) for line in lines if "berth " in line and line.startswith("  ")]
    assert [verb for _, verb, *_ in commands] == ["why", "why", "why", "top", "ui"]
    assert commands[2][2:5] == ["workflowrun/ci", "-n", "data"]
    for program, verb, *words in commands:
        assert shutil.which(program)
        given = main.get_command(click.Context(main), verb).make_context(verb, words).params
        assert given["server"] == (None if address == PORT else str(address))
