"""Stored dumps stay readable: the schema is fixed, and they list what they listed when written.

Commit b25db46 wrote the dumps of format 1 in `dumps/`, and 34482939 those of format 2 whose name has no other commit.
Each `.lists.json` is the output of that commit's `berth get WHAT -A -o json`.
"""

import gzip
import json
import re
from collections import Counter
from dataclasses import MISSING, is_dataclass, make_dataclass
from enum import Enum
from pathlib import Path
from typing import get_args, get_type_hints

import msgspec
import pytest

from berth_server.app.dump_records import RECORDS
from berth_server.config.file import CertificateUser
from berth_server.inspection.replay import format1
from berth_server.inspection.replay.dump import Dump, read, write
from berth_server.inspection.replay.encoding import Encoder, decode
from berth_server.inspection.replay.registry import Record, Registry
from berth_server.kinds.pod.devices.stored import DeviceObject
from berth_server.kinds.pod.volumes.facts import ClaimFacts, DriverFacts, NodeDrivers
from berth_server.objects.admission import Admitted
from berth_server.state.pauses import PodPause
from testkit.cli import berth
from testkit.paths import ROOT
from tools.compat import snapshot
from tools.compat.dump import surface as schema

DUMPS = Path(__file__).with_name("dumps")
FORMAT_1 = ["dump-1-group-reserved", "dump-1-quickstart-redacted", "dump-1-pod-features"]
FORMAT_2 = [
    "dump-2-devices",
    "dump-2-quickstart-living",
    "dump-2-0ca53d41-quickstart",
    "dump-2-0f26a100-held",
    "dump-2-796af363-held",
    "dump-2-12cef179-held",
    "dump-2-a6e71e3b-held",
    "dump-2-7cd2305f-shares",
    "dump-2-034ae8d3-shares",
    "dump-2-472ea432-quickstart",
    "dump-2-24c0d3a7-pack",
    "dump-2-5b387a36-standing",
    "dump-2-1d1710de-full-cluster",
    "dump-2-1d1710de-records",  # the record types that no earlier dump has
    "dump-2-89ee6e25-sessions",
    "dump-2-2be7dc8d-workflow",
    "dump-2-4f93a344-jobs",
]
MIGRATED_AWAY = {"has_controller", "is_of_workflow", "idle_since", "busy_since", "job_lasts_until"}
"""The fields from which 0.12.0 inferred the job of a workspace."""
NOT_IN_THE_QUEUE = {"PENDING_STATE_OTHER_SCHEDULER", "PENDING_STATE_NOT_QUEUED"}


def stored(name):
    """Return the text of a compressed file."""
    return gzip.decompress((DUMPS / f"{name}.json.gz").read_bytes()).decode()


def restricted_to(expected, actual):
    """Drop the JSON fields that later versions added."""
    if isinstance(expected, dict) and isinstance(actual, dict):
        return {key: restricted_to(expected[key], each) for key, each in actual.items() if key in expected}
    if isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        return list(map(restricted_to, expected, actual))
    return actual


def inlined(dump):
    """Put each shared value in the place of its references. Later versions share more, and so number them anew."""

    def resolve(value):
        match value:
            case {"$ref": index}:
                return resolve(dump["shared"][index])
            case {"$map": pairs} if all(isinstance(key, str) for key, _ in pairs):
                return resolve(dict(pairs))
            case dict():
                return {key: resolve(each) for key, each in value.items()}
            case list():
                return list(map(resolve, value))
        return value

    return resolve({key: section for key, section in dump.items() if key != "shared"})


def mark_reserved(entries, lists):
    """Correct the stored list: releases up to 0.4.0 showed a reserved item or group as if it still lacked a place."""
    reservations, groups = (lists.get(what, {}).get(what, ()) for what in ("reservations", "groups"))
    reserved_uids = {each["item"]["uid"] for each in reservations if each["state"] == "RESERVATION_STATE_HELD"}
    reserved_uids |= {each["key"]["uid"] for each in groups if each["state"] == "GROUP_STATE_RESERVED"}
    for entry in entries:
        if entry["item"]["uid"] in reserved_uids:
            entry["state"] = "PENDING_STATE_RESERVED"


def in_order_of_whole_shares(entries):
    """Correct the stored list: 0.5.0 counted the session of team a as one slot, although it holds a whole Pod."""
    by_name = {entry["item"]["name"]: entry for entry in entries}
    for name in ("a-2", "a-3"):
        by_name[name]["behind"] = "a smaller share (its own team uses 67% of the pool's slots, the other 33%)"
    pool_positions = {"b-1": 1, "mine": 1, "b-2": 2, "a-2": 3, "a-3": 4}
    return [
        by_name[name] | {"position": position, "poolPosition": pool_position}
        for position, (name, pool_position) in enumerate(pool_positions.items(), 1)
    ]


def fill_pods_of_sessions(candidates, name):
    """Correct the stored list: up to 0.11.0, a session seemed to leave the rest of its Pod free."""
    runs = json.loads(berth("get", "runs", "-A", "-o", "json", "--cluster", "-", text=stored(name)).stdout)["runs"]
    pods = {run["assigned"]["uid"] for run in runs if run.get("mode") == "session" and "assigned" in run}
    for candidate in candidates:
        if candidate["candidate"]["uid"] in pods:
            for use in candidate["resources"].values():
                use["used"] = use["capacity"]


@pytest.mark.costly
@pytest.mark.parametrize("name", FORMAT_1 + FORMAT_2)
def test_a_dump_lists_the_same_objects_use_and_reservations(name):
    """Compares every list that `berth get` prints."""
    lists = (DUMPS / f"{name}.lists.json").read_text() if name in FORMAT_1 else stored(f"{name}.lists")
    for what, expected in json.loads(lists).items():
        result = berth("get", what, "-A", "-o", "json", "--cluster", "-", text=stored(name))
        assert result.exit_code == 0, result.output
        actual = json.loads(result.stdout)
        if what == "pending" and name in FORMAT_1:
            # The queue is what the dump stores. The list now goes on with the items that are not in the queue.
            actual["items"] = [each for each in actual["items"] if each["state"] not in NOT_IN_THE_QUEUE]
        if what == "pending":
            mark_reserved(expected.get("items", ()), json.loads(lists))
        if what == "pending" and name == "dump-2-7cd2305f-shares":
            expected["items"] = in_order_of_whole_shares(expected["items"])
        if what == "candidates" and name in ("dump-2-7cd2305f-shares", "dump-2-89ee6e25-sessions"):
            fill_pods_of_sessions(expected["candidates"], name)
        assert restricted_to(expected, actual) == expected, what
        # JSON omits a use of zero, so a new `used` is a difference and not a new field.
        assert result.stdout.count('"used"') == json.dumps(expected).count('"used"'), what


@pytest.mark.parametrize("name", FORMAT_1)
def test_replay_of_format_1_warns_of_older_rules(name):
    """The note goes to standard error, and every decision is reported."""
    result = berth("replay", "-", "-o", "json", text=stored(name))
    assert result.stderr == (
        'note: this dump comes from an older version of Berth ("0.1.0", dump format 1), '
        "whose scheduling rules may differ\n"
    )
    assert len(json.loads(result.stdout)["decisions"]) == len(json.loads(stored(name))["decisions"])


@pytest.mark.parametrize("name", FORMAT_1)
async def test_format_2_has_no_module_paths(name):
    """Every `$type` is a name of the schema."""
    text = "".join([chunk async for chunk in write(read(stored(name).encode(), RECORDS), RECORDS)])
    assert text.startswith('{"berthDump":2,')
    assert set(re.findall(r'"\$type":"([^"]*)"', text)) <= snapshot.load("dump").keys()


@pytest.mark.parametrize("name", FORMAT_2)
async def test_format_2_is_read_whole(name):
    """Writing it again gives back every record and field."""
    # A dump that is marked as redacted would get new pseudonyms.
    unmarked = stored(name).replace('"redacted":true', '"redacted":false')
    original = json.loads(unmarked.replace(',"probe_at_slots":0', ""))  # the migration drops it
    text = "".join([chunk async for chunk in write(read(unmarked.encode(), RECORDS), RECORDS)])
    for related in original["related"]:
        if related["kind"] == "PersistentWorkspace":
            related["value"] = {key: value for key, value in related["value"].items() if key not in MIGRATED_AWAY}
    assert restricted_to(inlined(original), inlined(json.loads(text))) == inlined(original)


@pytest.mark.parametrize(
    ("name", "want_comparisons"),
    [
        pytest.param("dump-2-devices", {}, id="no decisions"),
        pytest.param("dump-2-quickstart-living", {"identical": 60, "feasible": 1}, id="quickstart"),
        pytest.param("dump-2-24c0d3a7-pack", {"identical": 62, "feasible": 1}, id="packing"),
        pytest.param("dump-2-5b387a36-standing", {"identical": 2}, id="a standing reservation"),
        pytest.param("dump-2-89ee6e25-sessions", {"identical": 1}, id="sessions"),
    ],
)
def test_format_2_replays_as_it_did_when_written(name, want_comparisons):
    result = berth("replay", "-", "-o", "json", text=stored(name))
    assert result.exit_code == 0, result.output
    assert Counter(row["comparison"] for row in json.loads(result.stdout)["decisions"]) == want_comparisons


def test_volumes_devices_and_gangs_replay_as_they_did_but_not_the_probes_that_no_pause_names():
    result = berth("replay", "-", "-o", "json", text=stored("dump-2-1d1710de-records"))
    decisions = json.loads(result.stdout)["decisions"]
    others = [row["replayed"]["summary"] for row in decisions if row["comparison"] != "identical"]
    assert len(decisions) == 34
    assert others == ["unschedulable: 0/2 runtime pods: 1 InsufficientCapacity, 1 RuntimePodPaused"] * 2


def test_a_replay_compares_the_messages_too():
    edited = stored("dump-2-quickstart-living").replace(" runtime pods: ", " workers: ")
    decisions = json.loads(berth("replay", "-", "-o", "json", text=edited).stdout)["decisions"]
    assert "different" in {row["comparison"] for row in decisions}


def test_the_devices_of_format_2_still_decide_a_placement():
    """The gang shares a device that only n2 and n3 reach. Without it, the larger n1 would win."""
    result = berth(
        "plan", "group/g", "--dry-run", "-n", "lab", "-o", "json", "--cluster", "-", text=stored(FORMAT_2[0])
    )
    assert [member["candidate"]["name"] for member in json.loads(result.stdout)["root"]["members"]] == ["n2", "n3"]


@pytest.mark.parametrize(
    ("kind", "value", "want"),
    [
        pytest.param("PersistentVolumeClaim", "pv", ClaimFacts("pv", is_provisional=True), id="claim"),
        pytest.param("PodPause", {"$type": "PodPause", "cause": "x", "probe_at_slots": 0}, PodPause("x"), id="pause"),
        pytest.param("CSINode", {"disk": 2}, NodeDrivers({"disk": 2}), id="limits"),
        pytest.param("CSIDriver", True, DriverFacts(must_be_installed=True, reports_capacity=False), id="driver"),
        pytest.param(
            "DeviceClass",
            {"$type": "Reference", "target": "a/b"},
            DeviceObject('{"spec":{"extendedResourceName":"a/b","selectors":[{}]}}'),
            id="class",
        ),
    ],
)
def test_an_older_value_is_migrated_in_the_state_and_in_the_undo_log(kind, value, want):
    raw = json.loads(stored(FORMAT_2[0]))
    raw["related"] = [raw["related"][0] | {"kind": kind, "value": value}]
    raw["journal"] = [[1, {"$type": "JournalTable", "name": "RELATED"}, ["Pod", kind, "", "x"], raw["related"][0]]]
    dump = read(json.dumps(raw).encode(), RECORDS)
    assert dump.related[0].value == dump.journal[0][-1].value == want


def test_the_fields_that_older_versions_lacked_are_completed():
    raw = json.loads(stored("dump-2-1d1710de-records"))
    (stalled,) = (item for item in raw["items"] if item["name"] == "stalled")
    del stalled["status"]["obstacles"], raw["shared"][stalled["spec"]["$ref"]]["running_containers"]
    raw["queue"][0]["key"] = {key: value for key, value in raw["queue"][0]["key"].items() if key != "requests"}
    raw["queue"][0]["key"]["slots"] = 3

    dump = read(json.dumps(raw).encode(), RECORDS)
    (pod,) = (item for item in dump.items if item.name == "stalled")
    assert [obstacle.reason for obstacle in pod.status.obstacles] == ["ImagePullBackOff"]
    assert pod.spec.running_containers == 1
    assert dump.queue[0].entry.requests == (("runs", 3),)


def test_the_schema_is_the_committed_one():
    """A rename or a changed default breaks stored dumps."""
    committed, current = snapshot.load("dump"), schema()
    assert list(snapshot.breaking_changes(committed, current)) == []
    assert current == committed, "run make compat-rebase SURFACE=dump"


def test_the_check_of_types_accepts_the_default_of_every_field():
    """A dump omits defaults, so the stored dumps do not try every field."""
    for record in RECORDS.by_name.values():
        if not issubclass(record.cls, Enum):
            for name, field in record.fields.items():
                assert field.default is MISSING or isinstance(field.default, record.types[name]), (record.name, name)


def test_every_record_is_documented():
    """Each record must appear in docs/reference/dump-format.md."""
    text = (ROOT / "docs" / "reference" / "dump-format.md").read_text()
    assert [name for name in RECORDS.by_name if f"`{name}`" not in text] == []


def test_every_record_of_format_1_still_exists():
    """This includes records that no stored dump contains."""
    assert set(format1.RECORD_NAMES.values()) <= RECORDS.by_name.keys()


def test_the_class_of_every_field_is_registered():
    """Otherwise `berth dump` fails as soon as the field is set. Add the class to `RECORDS`."""
    hints = [hint for cls in (Dump, *RECORDS.by_class) for hint in get_type_hints(cls).values()]
    for hint in hints:
        hints.extend(get_args(hint))
    classes = {each for each in hints if isinstance(each, type)}
    records = {each for each in classes if is_dataclass(each) or issubclass(each, (Enum, msgspec.Struct))}
    # A dump leaves out certificate users, and the predicted admission of a manifest.
    assert records - RECORDS.by_class.keys() == {CertificateUser, Admitted}


BEFORE = make_dataclass("Before", ["size", ("zone", str, "a")])


@pytest.mark.parametrize(
    ("fields", "name", "renamed", "breaks"),
    [
        pytest.param(["size", ("zone", str, "a")], "Disk", {}, [], id="class-renamed"),
        pytest.param(["gib", ("zone", str, "a")], "Disk", {"gib": "size"}, [], id="attribute-renamed-and-mapped"),
        pytest.param(["size", ("zone", str, "a"), ("iops", int, 0)], "Disk", {}, [], id="field-added-with-default"),
        pytest.param(["size", ("zone", str, "a")], "Volume", {}, ["Disk was removed"], id="record-renamed"),
        pytest.param(
            ["size", ("area", str, "a")], "Disk", {}, ["Disk zone was removed"], id="attribute-renamed-and-not-mapped"
        ),
        pytest.param(
            ["size", "iops", ("zone", str, "a")], "Disk", {}, ["Disk iops is new and has no default"], id="no-default"
        ),
        pytest.param(["size", ("zone", str, "b")], "Disk", {}, ['Disk zone changed from "a" to "b"'], id="new-default"),
    ],
)
def test_the_schema_check_fails_exactly_when_a_stored_record_breaks(fields, name, renamed, breaks):
    """A change that passes the check reads the stored record."""
    after = make_dataclass("After", fields)
    old, new = Registry(Record("Disk", BEFORE)), Registry(Record(name, after, renamed=renamed))
    assert list(snapshot.breaking_changes(schema(old), schema(new))) == breaks
    if not breaks:
        assert decode(Encoder(old, redact=False).encode(BEFORE(7, "c")), new) == after(7, "c")


def test_an_enum_member_keeps_its_name_in_the_format():
    """Renaming a member in Python does not change its stored name."""
    state = Enum("State", ["READY"])
    registry = Registry(Record("State", state, renamed={"READY": "OK"}))
    raw = Encoder(registry, redact=False).encode(state.READY)
    assert (raw, decode(raw, registry)) == ({"$type": "State", "name": "OK"}, state.READY)
