"""What a dump contains and redacts, and the limits of replay."""

import asyncio
import json
from math import inf
from pathlib import Path

import pytest

from berth import embedded
from berth_server.api.decisions import Basis
from berth_server.api.requests import GroupRef, ReserveGroupRequest
from berth_server.app.dump_records import RECORDS
from berth_server.inspection.replay.dump import read
from berth_server.inspection.replay.encoding import Encoder, decode
from berth_server.objects import steps
from berth_server.objects.faults import InvalidSpec
from berth_server.state.journal import Journal
from testkit.builders import ago, joins, run, runtime_pod, term
from testkit.calls.replays import check_replay, dump_of
from testkit.groups.group_objects import member_run, pod_group, stage
from testkit.harness import Harness
from testkit.pods import node_json, pod_json


@pytest.mark.parametrize(
    "value",
    [
        pytest.param({"$type": "Item", "$ref": "0"}, id="labels-that-look-like-tags"),
        pytest.param({("a", 1): [2, (3,)]}, id="lists-and-odd-keys"),
        pytest.param((2**70, 1.0, inf, True, None, b"\xff"), id="scalars"),
        pytest.param(frozenset({InvalidSpec("a", "b", "c")}), id="a-subclass-in-a-set"),
    ],
)
def test_values_survive(value: object) -> None:
    """Types are preserved too."""
    assert repr(decode(json.loads(json.dumps(Encoder(RECORDS, redact=False).encode(value))), RECORDS)) == repr(value)


@pytest.mark.parametrize("name", ["os.system", "ClusterState", "objects.item.Item", "objects.access.User", "Stage"])
def test_only_registered_records_are_built(name: str) -> None:
    """An untrusted dump cannot call a function or construct any other type."""
    with pytest.raises(ValueError, match="unknown record"):
        decode({"$type": name}, RECORDS)


async def test_redaction_hides_what_tenants_wrote(tmp_path: Path) -> None:
    """Redaction also covers the undo log. Each secret is first shown to be in the unredacted dump."""
    avoided = {"labelSelector": {"matchLabels": {"secret-1": "secret-2"}}, "topologyKey": "kubernetes.io/hostname"}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [avoided]}}
    node = node_json()
    node["status"]["images"] = [{"names": ["secret-3"], "sizeBytes": 1}]
    harness = await stage(
        node,
        runtime_pod(),
        pod_json("x", affinity=affinity, containers=[{"name": "c", "image": "secret-4"}]),
        run("a", labels={"secret-5": "secret-6"}, status={"message": "secret-7", "conditions": [{"type": "secret-8"}]}),
        run("b", requests={"gpu": "secret-9"}),
        run("held-back", labels={"berth.dev/placed-by": "secret-c"}),
        run("lonely", affinity=joins(term(team="secret-d"))),
        pod_json("held-back", labels={"berth.dev/placed-by": "secret-e"}),
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "ns", "labels": {"team": "secret-a"}}},
    )
    await harness.label("Pod", "p1", team="secret-b")
    await harness.drive()
    await harness.delete("Run", "a")
    harness.pump()
    plain = (await dump_of(harness, tmp_path, redact=False)).read_text()
    assert [each for each in "123456789abcde" if f"secret-{each}" not in plain] == []
    assert "secret" not in (await dump_of(harness, tmp_path)).read_text()


async def test_a_dump_is_of_one_moment() -> None:
    """Changes made while the dump is being sent are not included."""
    harness = await Harness(run("a"), runtime_pod()).start()
    held = await harness.reserve("a")
    chunks = await harness.inspector.dump(redact=True)
    await harness.bind(held.id)
    harness.pump()
    dump = read("".join([each async for each in chunks]).encode(), RECORDS)
    assert (dump.items[0].phase, dump.reservations[0].state.value) == ("Pending", "HELD")


async def test_heartbeats_are_logged_only_when_they_matter(tmp_path: Path) -> None:
    """A routine heartbeat adds no entry to the undo log, but an expiry can be rewound."""
    harness = await Harness(run("a"), run("b"), runtime_pod(), standing=False).start()
    await harness.plan("a")
    before = len(harness.service.state.journal)
    await harness.set_ready("p1", stamp=ago(0))
    assert (harness.pump(), len(harness.service.state.journal)) == (1, before)
    await harness.advance(20)
    await harness.plan("b")
    assert [bool(each.result.placements) for each in harness.service.decisions] == [True, False]
    assert await check_replay(harness, tmp_path) == {"identical": 2}


async def test_a_reservation_of_a_deleted_item_is_rewound(tmp_path: Path) -> None:
    """The replay needs it, because it blocked another Run at the time."""
    harness = await Harness(run("a"), run("b"), runtime_pod(capacity={"runs": 1})).start()
    await harness.reserve("a")
    await harness.plan("b")
    await harness.delete("Run", "a")
    harness.pump()
    assert await check_replay(harness, tmp_path) == {"feasible": 1, "identical": 1}


async def test_decisions_before_the_undo_log_are_skipped(tmp_path: Path) -> None:
    """They are never replayed on a wrong state."""
    harness = await Harness(*map(run, "abcdef"), runtime_pod(capacity={"runs": 6})).start()
    harness.service.state.journal = Journal(3)
    for name in "abcdef":
        await harness.plan(name)
    assert await check_replay(harness, tmp_path) == {"identical": 2, "skipped": 4}


@pytest.mark.parametrize(
    ("room", "want"), [pytest.param(2, "feasible", id="fits"), pytest.param(0, "skipped", id="full")]
)
async def test_a_group_that_saw_several_states(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, room: int, want: str
) -> None:
    """The state changed during the decision, so the replay cannot reproduce it exactly and reports that."""
    monkeypatch.setattr(steps, "STEP_SECONDS", 0.0)
    harness = await stage(runtime_pod(capacity={"runs": room}), pod_group("g"), member_run("a"), member_run("b"))
    deciding = asyncio.create_task(
        harness.service.reserve_group(ReserveGroupRequest(GroupRef("PodGroup", "ns", "g"), "me"))
    )
    await asyncio.sleep(0)
    harness.put(run("other"))
    harness.pump()
    await deciding
    assert [each.basis for each in harness.service.decisions] == [Basis.INTERLEAVED]
    assert await check_replay(harness, tmp_path) == {want: 1}


async def test_a_named_candidate_is_filtered_again(tmp_path: Path) -> None:
    """If the dump is edited to remove the capacity, the replay reports the reservation as different."""
    harness = await Harness(run("a"), runtime_pod(capacity={"runs": 7})).start()
    await harness.reserve("a")
    path = await dump_of(harness, tmp_path)
    path.write_text(path.read_text().replace('"runs":7', '"runs":0'))
    (row,) = await embedded.replay(str(path))
    assert row["comparison"] == "different"
    assert row["replayed"]["summary"].endswith("a does not fit on p1: InsufficientCapacity")
