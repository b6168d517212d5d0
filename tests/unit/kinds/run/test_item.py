"""Translation of Runs, Pods and PersistentWorkspaces: the fields that are read, and their defaults."""

from typing import Any

import pytest

from berth_server.kinds.run.candidate import candidate_of
from berth_server.kinds.run.item import assigned_at, item_of, retry_of
from berth_server.kinds.run.messages import Availability
from berth_server.kinds.run.objects import PersistentWorkspace, Run
from berth_server.kinds.run.workspace import Workspace, workspace_of
from berth_server.objects.candidate import Candidate, PoolKey
from berth_server.objects.clock import FOR_EVER, SECOND
from berth_server.objects.item import Item, Stage
from berth_server.objects.quantity import MAX_UNITS
from berth_server.objects.resources import BasePod
from berth_server.objects.timestamps import instant, micros
from testkit.builders import MONOTONIC, NOW, Json, ago, decoded, run, runtime_pod, workspace

ENDED = "Running"


def item_from(thing: Json, *, monotonic: float = MONOTONIC, before: Item | None = None) -> Item:
    resource = decoded(thing)
    assert isinstance(resource, Run)
    return item_of(resource, monotonic=monotonic, before=before)


def candidate_from(thing: Json) -> Candidate | None:
    resource = decoded(thing)
    assert isinstance(resource, BasePod)
    return candidate_of(resource)


def workspace_from(thing: Json) -> Workspace:
    resource = decoded(thing)
    assert isinstance(resource, PersistentWorkspace)
    value: Workspace = workspace_of(resource).value
    return value


# --- instants ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "want"),
    [
        pytest.param("2026-01-01T00:00:00Z", NOW, id="whole seconds"),
        pytest.param("2026-01-01T00:00:00.000001Z", NOW + 1, id="a microsecond"),
        pytest.param("2026-01-01T01:00:00+01:00", NOW, id="with an offset"),
        pytest.param("1969-12-31T23:59:59Z", -SECOND, id="before the epoch"),
        pytest.param("yesterday", None, id="unparsable"),
        pytest.param("", None, id="empty"),
        pytest.param(None, None, id="absent"),
    ],
)
def test_micros(text: str | None, want: int | None) -> None:
    """Timestamps convert to exact microseconds and back."""
    assert micros(text) == want
    if want is not None:
        assert micros(instant(want).isoformat().replace("+00:00", "Z")) == want


# --- Runs ----------------------------------------------------------------------------------------------------------


def test_a_run() -> None:
    """Every relevant field is translated."""
    on = runtime_pod("p9", uid="pod-uid")
    thing = run(
        "r",
        namespace="team",
        uid="u",
        version=7,
        labels={"app": "web"},
        annotations={"berth.dev/pod-group-name": "g"},
        on=on,
        phase="Ready",
        status={"attempt": 3, "message": "hello", "conditions": [{"type": "Foreign", "theirs": [1]}]},
        requests={"gpu": "1k"},
    )
    found = item_from(thing)
    assert (found.uid, found.namespace, found.name, found.version) == ("u", "team", "r", 7)
    assert (found.labels, found.group, found.message) == ({"app": "web"}, "g", "hello")
    assert (found.phase, found.stage, found.attempt) == ("Ready", Stage.ACTIVE, 3)
    assert (found.assigned_name, found.assigned_uid, found.arrival) == ("p9", "pod-uid", NOW - 60 * SECOND)
    assert found.requests == (("gpu", 1000), ("runs", 1))
    assert found.conditions == b'[{"type": "Foreign", "theirs": [1]}]'
    assert not found.terminating


@pytest.mark.parametrize(
    ("change", "want"),
    [
        pytest.param({"status": None}, {"phase": "", "attempt": 1, "conditions": b""}, id="no status yet"),
        pytest.param(
            {"status": dict.fromkeys(("phase", "assignedPod", "assignedPodUID", "attempt", "message"))},
            {"phase": "", "attempt": 1, "assigned_name": "", "assigned_uid": "", "message": ""},
            id="null fields",
        ),
        pytest.param({"status": {"attempt": 0}}, {"attempt": 0}, id="attempt 0 is what it says"),
        pytest.param({"status": {"conditions": None}}, {"conditions": b"null"}, id="null conditions"),
        pytest.param({"spec": None}, {"phase": "Pending"}, id="no spec"),
        pytest.param(
            {"metadata": {"name": "a", "labels": None, "annotations": None}},
            {"labels": {}, "group": None},
            id="null maps",
        ),
        pytest.param({"metadata": {"name": "a", "creationTimestamp": "x"}}, {"arrival": 0}, id="unparsable creation"),
        pytest.param({"metadata": {"name": "a", "deletionTimestamp": ago(1)}}, {"terminating": True}, id="terminating"),
        pytest.param(
            {"metadata": {"name": "a", "annotations": {"berth.dev/pod-group-name": ""}}},
            {"group": ""},
            id="an empty link",
        ),
    ],
)
def test_a_run_that_lacks_something(change: Json, want: dict[str, Any]) -> None:
    """Absent and null fields both get the default."""
    found = item_from(run() | change)
    assert {field: getattr(found, field) for field in want} == want


@pytest.mark.parametrize("phase", ["Succeeded", "Failed", "Timeout", "Cancelled"])
def test_a_finished_run_keeps_none_of_its_output(phase):
    printed = "é" * 2048
    conditions = [{"type": kind, "message": printed} for kind in ("Running", "Completed")]
    conditions.append({"type": "Scheduled", "status": "True", "lastTransitionTime": ago(7)})
    found = item_from(run(phase=phase, status={"message": printed, "conditions": conditions}))
    assert len(found.message.encode()) + len(found.conditions) < 512
    assert assigned_at(found) == NOW - 7 * SECOND


@pytest.mark.parametrize(
    "between", ["", "x" * 4000, "é" * 2000, "€" * 1300], ids=["short", "ASCII", "two bytes", "three"]
)
def test_a_finished_run_keeps_the_start_and_the_end_of_its_message(between):
    found = item_from(run(phase="Failed", status={"message": f"Traceback{between}KeyError: 'id'"}))
    assert found.message.startswith("Traceback")
    assert found.message.endswith("KeyError: 'id'")
    assert ("..." in found.message) == bool(between)
    assert len(found.message.encode()) <= 256


def waiting(*conditions: Json, attempt: int = 2, phase: str = "Pending") -> Json:
    """Build a Run that was tried before."""
    return run(phase=phase, status={"attempt": attempt, "conditions": list(conditions)})


def ended(at: str | None = ago(3), status: str = "False") -> Json:
    """Build the Running condition of a Run."""
    return {"type": ENDED, "status": status, "lastTransitionTime": at}


@pytest.mark.parametrize(
    ("thing", "want"),
    [
        pytest.param(waiting(ended()), NOW - 3 * SECOND, id="ended 3 s ago"),
        pytest.param(waiting(ended(None)), FOR_EVER, id="ended at no known time"),
        pytest.param(waiting(ended("soon")), FOR_EVER, id="ended at an unparsable time"),
        pytest.param(waiting({"type": "Other", "status": "False"}, ended()), NOW - 3 * SECOND, id="among others"),
        pytest.param(waiting(ended(status="True")), None, id="running"),
        pytest.param(waiting(ended(status="Unknown")), None, id="unknown"),
        pytest.param(waiting(), None, id="no such condition"),
        pytest.param(waiting(ended(), attempt=1), None, id="the first attempt has no delay"),
        pytest.param(waiting(ended(), phase="Running"), None, id="not Pending"),
        pytest.param(run(status={"attempt": 2, "conditions": [{"type": 1}]}), None, id="conditions that can't be read"),
        pytest.param(run(status={"attempt": 2, "conditions": None}), None, id="null conditions"),
    ],
)
def test_since_when_it_waits_for_its_retry(thing: Json, want: int | None) -> None:
    """From its second attempt on, a Pending Run waits from the transition time of Running=False."""
    found = item_from(thing)
    retry = retry_of(found)
    assert (None if retry is None else retry.since) == want
    if retry is not None:
        assert retry.seen == MONOTONIC


@pytest.mark.parametrize(
    ("later", "want_seen"),
    [
        pytest.param(waiting(ended()), MONOTONIC, id="the same wait goes on"),
        pytest.param(waiting(ended(ago(2))), MONOTONIC + 5, id="it ended once more"),
        pytest.param(waiting(ended(), attempt=3), MONOTONIC + 5, id="another attempt"),
    ],
)
def test_first_seen_is_remembered(later: Json, want_seen: float) -> None:
    """Observing the same wait again does not restart it."""
    before = item_from(waiting(ended()))
    retry = retry_of(item_from(later, monotonic=MONOTONIC + 5, before=before))
    assert retry is not None
    assert retry.seen == want_seen


# --- Pods ----------------------------------------------------------------------------------------------------------


def test_a_pod() -> None:
    """Every relevant field is translated."""
    thing = runtime_pod(
        "p", namespace="team", uid="u", version=7, runtime="py", capacity={"gpu": "2k", "runs": 5}, node="n1"
    )
    assert candidate_from(thing) == Candidate(
        uid="u",
        kind="Pod",
        pool=PoolKey("Run", "team", "py"),
        name="p",
        version=7,
        capacity={"gpu": 2000, "runs": 5},
        unavailable=Availability.AVAILABLE,
        stamp=NOW - SECOND,
        bad_heartbeat_codes=(Availability.STALE_HEARTBEAT, Availability.SKEWED_CLOCK),
        labels={"runtime": "py", "kruntimes.io/runtime-pod": "p"},
        node="n1",
    )


@pytest.mark.parametrize(
    "thing",
    [
        pytest.param(runtime_pod(runtime=None), id="no label"),
        pytest.param(runtime_pod(runtime=""), id="an empty label"),
        pytest.param({"kind": "Pod", "metadata": {"name": "p", "labels": None}}, id="null labels"),
    ],
)
def test_a_pod_that_is_no_runtime_pod(thing: Json) -> None:
    assert candidate_from(thing) is None


@pytest.mark.parametrize(
    ("annotations", "want"),
    [
        pytest.param({}, {"runs": 2}, id="absent: 2 runs"),
        pytest.param({"runs": "0"}, {"runs": 0}, id="0 is drained"),
        pytest.param({"runs": "1", "gpu": "0"}, {"runs": 1, "gpu": 0}, id="0 of another is advertised"),
        pytest.param({"mem": "1Ki"}, {"runs": 2, "mem": 1024}, id="binary suffix"),
        pytest.param({"mem": "3000m"}, {"runs": 2, "mem": 3}, id="whole after all"),
        pytest.param({"mem": str(MAX_UNITS)}, {"runs": 2, "mem": MAX_UNITS}, id="2^62"),
        pytest.param({"mem": "8E"}, {"runs": 2, "mem": MAX_UNITS}, id="more counts as 2^62"),
        pytest.param({"mem": "1e30"}, {"runs": 2, "mem": MAX_UNITS}, id="much more, too"),
        pytest.param({"runs": "-1"}, None, id="negative"),
        pytest.param({"gpu": "abc"}, None, id="unparsable"),
        pytest.param({"gpu": "500m"}, {"runs": 2, "gpu": 0}, id="fractional below one"),
        pytest.param({"cpu": "1500m", "runs": "2.9"}, {"runs": 2, "cpu": 1}, id="fractional"),
        pytest.param({"cpu": "-500m"}, None, id="fractional and negative"),
        pytest.param({"gpu": ""}, None, id="empty"),
        pytest.param({"runs": "4", "gpu": "1 "}, None, id="one bad one spoils all"),
    ],
)
def test_capacity(annotations: dict[str, str], want: dict[str, int] | None) -> None:
    """Capacity is read from annotations in whole units. One invalid annotation invalidates all of it."""
    found = candidate_from(runtime_pod(capacity=annotations))
    assert found is not None
    assert found.capacity == want


@pytest.mark.parametrize(
    ("thing", "want_ready", "want_stamp"),
    [
        pytest.param(runtime_pod(), True, NOW - SECOND, id="up"),
        pytest.param(runtime_pod(phase="Pending"), False, NOW - SECOND, id="not running"),
        pytest.param(runtime_pod(phase="Unknown"), False, NOW - SECOND, id="nobody knows"),
        pytest.param(runtime_pod(ready="False"), False, NOW - SECOND, id="Ready is False"),
        pytest.param(runtime_pod(ready="Unknown"), False, NOW - SECOND, id="Ready is Unknown"),
        pytest.param(runtime_pod(runtimed="False"), False, NOW - SECOND, id="runtimed is not ready"),
        pytest.param(runtime_pod(stamp=None), True, None, id="no heartbeat"),
        pytest.param(runtime_pod(stamp="x"), True, None, id="a heartbeat that can't be read"),
        pytest.param(runtime_pod() | {"status": None}, False, None, id="no status"),
        pytest.param(
            runtime_pod() | {"status": {"phase": "Running", "conditions": None}}, False, None, id="null conditions"
        ),
        pytest.param(
            runtime_pod() | {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}},
            False,
            None,
            id="RuntimedReady is missing",
        ),
        pytest.param(runtime_pod() | {"spec": None}, True, NOW - SECOND, id="no spec"),
    ],
)
def test_readiness(thing: Json, *, want_ready: bool, want_stamp: int | None) -> None:
    """A ready Pod is Running, Ready and RuntimedReady. The heartbeat is the probe time of RuntimedReady."""
    found = candidate_from(thing)
    assert found is not None
    assert (found.unavailable != Availability.NOT_READY, found.stamp) == (want_ready, want_stamp)


def test_a_terminating_pod() -> None:
    found = candidate_from(runtime_pod(terminating=True))
    assert found is not None
    assert found.unavailable == Availability.TERMINATING
    assert found.bad_heartbeat_codes == (Availability.TERMINATING, Availability.TERMINATING)


# --- workspaces ----------------------------------------------------------------------------------------------------

UNBOUND = {"may_move": True, "conditions": b"null"}


@pytest.mark.parametrize(
    ("change", "want"),
    [
        pytest.param({}, Workspace("w", "py", "Bound", "p1", "pu"), id="whole"),
        pytest.param({"status": None}, Workspace("w", "py", "", "", "", **UNBOUND), id="no status"),
        pytest.param({"spec": None}, Workspace("w", "", "Bound", "p1", "pu"), id="no spec"),
        pytest.param(
            {"status": dict.fromkeys(("phase", "boundPod", "boundPodUID")), "spec": {"runtime": None}},
            Workspace("w", "", "", "", "", **UNBOUND),
            id="null fields",
        ),
    ],
)
def test_a_workspace(change: Json, want: Workspace) -> None:
    """Absent and null fields become empty strings."""
    assert workspace_from(workspace(uid="u", bound_uid="pu") | change) == want
