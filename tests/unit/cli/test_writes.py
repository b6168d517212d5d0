"""`berth plan`, `reserve`, `release`, `bind` and the related read commands, against a server."""

import json
import re
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from berth.embedded import serving
from testkit.builders import run, runtime_pod
from testkit.cli import Cluster, Terminal

RUN = json.dumps({"kind": "Run", "spec": {"runtime": "py", "resources": {"requests": {"gpu": 3}}}})


@pytest.fixture
async def terminal(tmp_path: Path) -> AsyncIterator[Terminal]:
    """A server with two Runtime Pods of four GPUs each, and three Runs of three GPUs each."""
    pods = [runtime_pod(name, capacity={"runs": 4, "gpu": 4}) for name in ("p1", "p2")]
    runs = [run(name, requests={"gpu": 3}) for name in ("a", "b", "c")]
    async with serving(str(Cluster(tmp_path, *pods, *runs).path)) as target:
        yield Terminal(target)


async def test_reserve_bind_release(terminal: Terminal) -> None:
    """The commands need only names, not UIDs, and each is safe to repeat."""
    reserved = await terminal("reserve", "a", "p2", "--hold", "1m")
    assert re.fullmatch(r"run/a: reserved on p2, id [0-9a-f-]+\n", reserved.stdout)
    name = (await terminal("reserve", "a", "p2", "-o", "name")).stdout.strip()
    assert name.removeprefix("reservation/") in reserved.stdout
    assert (await terminal("get", "reservations", "-o", "name")).stdout == f"{name}\n"
    assert "run/a  p2  HELD" in re.sub(" +", "  ", (await terminal("get", "reservations")).stdout)
    why = (await terminal("why", "a")).stdout
    assert why.splitlines()[:-1] == [
        "Reserved: Run ns/a is reserved on p2 by unix.",
        f"Reservation: {name.removeprefix('reservation/')}",
    ]
    assert (await terminal("release", name)).stdout == f"{name}: released\n"
    assert (await terminal("release", name)).stdout == f"{name}: there was nothing to release\n"
    assert (await terminal("bind", "a", "p2")).stdout == "run/a: bound to p2\n"
    assert (await terminal("bind", "a", "p2")).stdout == "run/a: already bound to p2\n"
    taken = (await terminal("reserve", "b", "p1", "-o", "name")).stdout.strip()
    assert (await terminal("bind", "--reservation", taken)).stdout == f"{taken}: bound to p1\n"
    repeated = await terminal("bind", "--reservation", taken)
    assert (repeated.exit_code, repeated.stdout) == (0, f"{taken}: already bound\n")


@pytest.mark.parametrize(
    ("arguments", "want"),
    [
        pytest.param(["reserve", "nope", "p1"], "(UNKNOWN_ITEM): there is no Run ns/nope", id="item"),
        pytest.param(["bind", "pod/nope", "p1"], "(UNKNOWN_ITEM): there is no Pod ns/nope", id="pod"),
        pytest.param(
            ["bind", "a", "p9"],
            "(UNKNOWN_CANDIDATE): there is no runtime pod of runtime py in namespace ns named p9",
            id="candidate",
        ),
        pytest.param(
            ["reserve", "a", "p1", "--hold", "3m"], "(INVALID_FIELD): hold: must be at most 120 s.", id="hold"
        ),
        pytest.param(["bind", "--reservation", "x"], "(UNKNOWN_RESERVATION): ", id="reservation"),
    ],
)
async def test_refusals(terminal: Terminal, arguments: list[str], want: str) -> None:
    """The CLI prints the server's reason and message on one line."""
    result = await terminal(*arguments)
    assert result.stderr.startswith(f"Error from server {want}"), result.stderr
    assert (result.exit_code, result.stderr.count("\n"), result.stdout) == (1, 1, "")


@pytest.mark.parametrize(
    ("arguments", "namespace"),
    [
        pytest.param(["release", "pod/a"], "ns", id="pod"),
        pytest.param(["release", "run/a"], "ns", id="run"),
        pytest.param(["release", "Pods/a", "-n", "other"], "other", id="other-spelling-and-namespace"),
        pytest.param(["release", "pod/ns/a"], "ns", id="with-a-namespace"),
    ],
)
async def test_an_item_is_no_reservation_id(terminal: Terminal, arguments: list[str], namespace: str) -> None:
    """The name of an item in place of an ID is a usage error, which says where the ID is."""
    result = await terminal(*arguments)
    assert (result.exit_code, result.stderr.count("\n"), result.stdout) == (2, 1, "")
    assert f"is not a reservation ID; find the ID with `berth get reservations -n {namespace}`" in result.stderr


async def test_plan(terminal: Terminal) -> None:
    """Each item of a dry run accounts for the items before it. Without --dry-run, capacity is reserved."""
    dry = await terminal("plan", "a", "b", "c", "--dry-run", "--exit-code")
    assert dry.stdout.splitlines() == [
        "run/a: fits on p1",
        "run/b: fits on p2",
        "run/c: does not fit: 0/2 runtime pods: 2 InsufficientCapacity",
    ]
    assert dry.exit_code == 3
    assert (await terminal("get", "reservations", "-o", "name")).stdout == ""
    first = (await terminal("plan", "a")).stdout
    assert first.startswith("run/a: reserved on p1, id ")
    assert (await terminal("plan", "a")).stdout == first.replace("reserved", "already reserved", 1)
    assert (await terminal("plan", "a", "-o", "name")).stdout.strip().removeprefix("reservation/") in first
    manifests = await terminal("plan", "-f", "-", "--dry-run", text=f"{RUN}\n---\n{RUN}")
    assert [line.partition(": ")[2].partition(":")[0] for line in manifests.stdout.splitlines()] == [
        "fits on p2",
        "does not fit",
    ]
    mixed = await terminal("plan", "b", "nope", "--dry-run")
    assert (mixed.stdout, mixed.exit_code) == ("run/b: fits on p2\n", 1)
    assert mixed.stderr.splitlines()[0].startswith("run/nope: Error from server (UNKNOWN_ITEM): ")


async def test_filter_and_score(terminal: Terminal) -> None:
    """Results print as tables, JSON or names. With `--exit-code`, the exit code is 3 if nothing fits."""
    await terminal("bind", "a", "p1")
    rows = [line.split() for line in (await terminal("filter", "b")).stdout.splitlines()]
    assert rows[1][:3] == ["p1", "InsufficientCapacity", "RuntimePodAvailability"]
    assert rows[2][:2] == ["p2", "fits"]
    assert (await terminal("filter", "b", "-o", "name")).stdout == "p2\n"
    ranked = [line.split() for line in (await terminal("score", "b", "p1", "p2", "p3")).stdout.splitlines()]
    assert ranked[0] == ["CANDIDATE", "TOTAL", "PreferredRunAffinity", "LeastLoaded", "VERDICT"]
    assert [row[0] for row in ranked[1:]] == ["p2", "p1"]
    assert "p3: no such candidate for this item" in (await terminal("score", "b", "p3")).stderr
    raw = (await terminal("score", "b", "-o", "wide")).stdout.splitlines()[1]
    assert re.search(r"\d+ \(\d+\)", raw)
    assert json.loads((await terminal("score", "b", "-o", "json")).stdout)["chosen"]["name"] == "p2"
    large = RUN.replace("3", "9")
    none = await terminal("score", "-f", "-", "--exit-code", text=large)
    assert none.exit_code == 3
    assert none.stdout.splitlines() == [
        "No candidate fits: 2 considered",
        "  2  InsufficientCapacity  gpu: needs 9, 4 free (p2)",
    ]


async def test_version_of_the_server(terminal: Terminal) -> None:
    assert re.search(
        r"^server: \d+\.\d+\.\d+ \(instance [0-9a-f-]+, leader\)$", (await terminal("version")).stdout, re.MULTILINE
    )
