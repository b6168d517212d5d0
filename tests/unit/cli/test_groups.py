"""The exact output and exit codes of the `berth` commands for groups."""

import json
from pathlib import Path

import pytest

from berth.embedded import serving
from berth_server.api.ports import RefusedError
from testkit.builders import Json, node_for_runs, runtime_pod
from testkit.cli import Cluster, Terminal, berth
from testkit.groups.group_objects import RACK, composite, member_pod, member_run, pod_group, stage
from testkit.pods import node_json
from testkit.rpc.served_harness import connected

STATUS = "Status: Pending, created 59s ago, not tried yet, position 1 of 1 in the queue"
GANG = [pod_group("train", 16, key=RACK), *(member_run(f"w{n:02}", "train", requests={"gpu": 1}) for n in range(16))]
NEEDS = "PodGroup ns/train needs 16 members in one rack: 16 members waiting, 0 scheduled"
TOO_SMALL = [
    "No rack fits: 2 considered",
    "  rack r7 lacks 2 members: needs 16 gpu, has 14 free",
    "  rack r1 lacks 8 members: needs 16 gpu, has 8 free",
    NEEDS,
]
REMEDY = f"  - 1 more Runtime Pod like py-r7, on Nodes with {RACK}=r7 (spec.replicas of Runtime py)"


def racks(**gpus: int) -> list[Json]:
    """Build racks of one Runtime Pod each."""
    pods = [runtime_pod(f"py-{name}", node=name, capacity={"runs": 99, "gpu": count}) for name, count in gpus.items()]
    return [*(node_for_runs(name, labels={RACK: name}) for name in gpus), *pods]


@pytest.mark.parametrize("what", ["group/train", "podgroup/train", "run/w00", "w15"])
def test_why_a_gang_with_one_rack_too_small(tmp_path: Path, what: str) -> None:
    """The answer is the same for the group and for each member, although every member would fit alone."""
    result = Cluster(tmp_path, *GANG, *racks(r1=8, r7=14)).ask("why", what, "--exit-code")
    assert (result.stdout.splitlines(), result.exit_code) == ([*TOO_SMALL, "It would fit with:", REMEDY, STATUS], 3)


def test_a_gang_that_is_not_submitted_yet(tmp_path: Path) -> None:
    """A file with a group and its members is evaluated as one request."""
    cluster, text = Cluster(tmp_path, *racks(r1=8, r7=14)), "\n".join(map(json.dumps, GANG))
    assert cluster.ask("why", "-f", "-", text=text).stdout.splitlines() == [*TOO_SMALL, "It would fit with:", REMEDY]
    result = cluster.ask("plan", "-f", "-", "--dry-run", "--exit-code", text=text)
    assert (result.stdout, result.exit_code) == (f"podgroup/train: does not fit: {TOO_SMALL[1].strip()}\n", 3)


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("objects", "what", "want_line", "want_code"),
    [
        pytest.param([*GANG, *racks(r1=16)], "w03", "This member would go to py-r1", 0, id="it fits"),
        pytest.param(
            [*GANG, member_run("x", "train", requests={"gpu": 1}), *racks(r1=16)],
            "x",
            "This member would be left out: 0/1 runtime pods: 1 InsufficientCapacity",
            3,
            id="beyond the minimum",
        ),
        pytest.param(
            GANG[:3], "w00", "WaitingForGroupMembers: PodGroup ns/train has 2 of 16 members", 3, id="incomplete"
        ),
        pytest.param(GANG[1:], "w00", "GroupNotFound: Run ns/w00 names PodGroup ns/train", 3, id="no group"),
        pytest.param([*GANG, *racks(**dict.fromkeys("abcdefg", 1))], "group/train", "  and 2 more", 3, id="many racks"),
        pytest.param(
            [*GANG, runtime_pod()],
            "group/train",
            f"  no candidate that train may use has the label {RACK}",
            3,
            id="no racks",
        ),
        pytest.param(
            [composite("c", 1), pod_group("g", 1, parent="c"), member_pod("a", cpu="2"), node_json("n", cpu="1")],
            "group/c",
            "The group does not fit: g: lacks 1 member: needs 2 cpu, has 1 free",
            3,
            id="a composite",
        ),
        pytest.param(
            [pod_group(), member_run("a"), member_run("b", requests={"gpu": "1.5"}), runtime_pod()],
            "a",
            "  run/b: Run ns/b can't be placed: spec.resources.requests.gpu",
            3,
            id="an invalid sibling",
        ),
        pytest.param(
            [pod_group("g", 1), member_pod("a", schedulerName="other"), node_json("n")],
            "group/g",
            "pod/a is Pending: no scheduler named other has answered.",
            0,
            id="another scheduler",
        ),
    ],
)
def test_why(tmp_path: Path, objects: list[Json], what: str, want_line: str, want_code: int) -> None:
    """One line names the cause."""
    result = Cluster(tmp_path, *objects).ask("why", what, "--exit-code")
    assert f"\n{want_line}" in f"\n{result.stdout}"
    assert result.exit_code == want_code


def test_as_data(tmp_path: Path) -> None:
    """A member's response includes its group's. Other commands accept the names that `get groups -o name` prints."""
    cluster = Cluster(tmp_path, *GANG, *racks(r7=14))
    name = cluster.ask("get", "groups", "-o", "name").stdout.strip()
    root = json.loads(cluster.ask("why", name, "-o", "json").stdout)["root"]
    assert root["nearestMiss"]["lacks"] == [{"resource": "gpu", "needs": "16", "free": "14"}]
    assert json.loads(cluster.ask("why", "w00", "-o", "json").stdout)["group"]["root"] == root


@pytest.mark.parametrize("what", ["groups", "pending"])
def test_groups_are_selected_by_their_labels(tmp_path: Path, what: str) -> None:
    """The selector applies to both `get groups` and `get pending`."""
    labelled = pod_group("h")
    labelled["metadata"]["labels"] = {"team": "a"}
    cluster = Cluster(tmp_path, pod_group(), labelled, member_run("a"), member_run("b", "h"))
    assert cluster.ask("get", what, "-l", "team=a", "-o", "name").stdout == "podgroup/h\n"


async def test_placing_by_hand(tmp_path: Path) -> None:
    """Reserve, release and bind are safe to repeat."""
    async with serving(str(Cluster(tmp_path, *GANG, *racks(r1=16)).path)) as target:
        for verb, want in (
            ("plan", "reserved capacity for 16 members in rack r1"),
            ("reserve", "renewed the hold for 16 members"),
            ("release", "released 16 members"),
            ("release", "there was nothing to release"),
            ("bind", "16 members bound"),
            ("bind", "16 members already bound"),
            ("reserve", "already scheduled in rack r1"),
        ):
            result = await Terminal(target)(verb, "group/train")
            assert (result.output, result.exit_code) == (f"group/train: {want}\n", 0)


async def test_a_bind_that_fails_in_part() -> None:
    """The command exits with 1, the list shows PartiallyBound with its age, and a retry binds the rest."""
    harness = await stage(*GANG, *racks(r1=16))
    harness.store.failures = [RefusedError("no", code=422, reason="Invalid")]
    async with connected(harness) as client:
        terminal = Terminal(client.target)
        result = await terminal("bind", "group/train")
        assert (result.stdout, result.exit_code) == ("group/train: 15 members bound\n", 1)
        assert result.stderr.startswith("Error from server (BIND_REFUSED): 1 of 16 members not bound")
        for seconds in (1, 90):
            harness.pump()
            await harness.advance(seconds)
        listed = (await terminal("get", "groups", "--no-headers")).stdout.split()
        assert listed[:6] == ["train", "PodGroup", "PartiallyBound", "1m30s", "16", "15/16"]
        assert "PartiallyBound for 1m30s\n" in (await terminal("describe", "group/train")).stdout
        assert (await terminal("bind", "group/train")).output == "group/train: 1 member bound\n"


async def test_errors_are_one_line() -> None:
    """Covers a group that does not fit, and one that does not exist."""
    async with connected(await stage(*GANG, *racks(r7=14))) as client:
        terminal = Terminal(client.target)
        for verb in ("reserve", "bind"):
            result = await terminal(verb, "group/train")
            assert (result.output, result.exit_code) == (
                f"error: group/train: does not fit: {TOO_SMALL[1].strip()}\n",
                1,
            )
        for verb in ("why", "describe", "plan", "reserve", "bind", "release"):
            result = await terminal(verb, "group/x")
            hint = ": no Pod has a label that declares it" * (verb == "why")
            assert (result.output, result.exit_code) == (
                f"Error from server (UNKNOWN_ITEM): there is no group ns/x{hint}\n",
                1,
            )


async def test_a_member_on_a_server_without_groups() -> None:
    """The member is explained as a single item."""
    async with connected(await stage(member_run("a"), runtime_pod(), followed=False)) as client:
        assert (await Terminal(client.target)("why", "a")).stdout.startswith("MemberOfGroup: ")


@pytest.mark.parametrize(
    "line",
    [
        "why group/",
        "why group/g -f -",
        "plan group/g a",
        "reserve group/g p",
        "reserve a",
        "bind group/g p",
        "score group/g",
    ],
)
def test_wrong_command_lines(line: str) -> None:
    """They exit with 2 before any server is called."""
    assert berth(*line.split()).exit_code == 2
