"""Decoding of JSON into structs, also of JSON that is malformed or nested too deeply."""

import gc
import json
import sys

import msgspec
import pytest

from berth_server.kinds.run.objects import PersistentWorkspace, Run, WorkflowRun
from berth_server.objects.decode import DecodeError, version_of
from berth_server.objects.json_repair import MAX_DEPTH, containers, is_too_deep, without
from berth_server.objects.priority_classes import BasePriorityClass
from berth_server.objects.resources import BaseNode, BasePod, Identity
from testkit.builders import KINDS

RUN = b"""{"apiVersion": "kruntimes.io/v1alpha1", "kind": "Run", "future": [1],
  "metadata": {"name": "etl-1", "namespace": "data", "uid": "u1", "resourceVersion": "42", "labels": {"app": "etl"}},
  "spec": {"runtime": "python", "resources": {"requests": {"gpu": "1"}}},
  "status": {"phase": "Scheduled", "assignedPodUID": "p1", "conditions": [ {"type": "X", "foreign": 1} ]}}"""


WHOLE = b'"name": "a", "namespace": "n", "uid": "u", "resourceVersion": "7"'

DEPTH = 20_000


def test_decodes_a_run() -> None:
    """Known fields are decoded, unknown ones are skipped, and the version is a number."""
    run = KINDS.decoder.decode("Run", RUN)
    assert isinstance(run, Run)
    assert (run.metadata.name, run.metadata.labels, version_of(run)) == ("etl-1", {"app": "etl"}, 42)
    assert run.spec is not None
    assert run.spec.resources == {"requests": {"gpu": "1"}}
    assert run.status is not None
    assert (run.status.phase, run.status.assigned_pod_uid) == ("Scheduled", "p1")


def test_conditions_are_kept_byte_for_byte() -> None:
    """Unknown fields in other controllers' conditions must survive a rewrite of the list."""
    run = KINDS.decoder.decode("Run", RUN)
    assert isinstance(run, Run)
    assert run.status is not None
    assert bytes(run.status.conditions) == b'[ {"type": "X", "foreign": 1} ]'


def test_does_not_keep_its_input_alive() -> None:
    """A Raw that references its input would keep the whole list response in memory."""
    data = RUN + b" " * 1000
    before = sys.getrefcount(data)
    run = KINDS.decoder.decode("Run", data)
    gc.collect()
    assert sys.getrefcount(data) == before
    assert run.metadata.name == "etl-1"


@pytest.mark.parametrize("kind", list(KINDS.followed))
def test_nulls_are_absent(kind: str) -> None:
    """The API server writes null for an empty map or list."""
    empty = KINDS.decoder.decode(
        kind, b'{"metadata": {"name": "a", "labels": null, "annotations": null}, "spec": null, "status": null}'
    )
    assert isinstance(empty, Run | BasePod | PersistentWorkspace | WorkflowRun | BaseNode | BasePriorityClass)
    assert empty.metadata.labels is None
    assert version_of(empty) == 0


@pytest.mark.parametrize(
    ("kind", "data", "want"),
    [
        pytest.param("Run", b"", "Run: Input data was truncated", id="empty"),
        pytest.param("Run", b'{"metadata": {"name": "a"', "Run: Input data was truncated", id="truncated"),
        pytest.param("Run", b"[]", "Run: Expected `object`, got `array`", id="a-list"),
        pytest.param("Pod", b"{}", "Pod: Object missing required field `metadata`", id="no-metadata"),
        pytest.param(
            "Pod",
            b'{"metadata": {"name": "p", "namespace": "n", "labels": {"a": 1}}}',
            "Pod n/p: metadata.labels[a] must be a string: write its value in quotes",
            id="label-not-a-string",
        ),
        pytest.param(
            "Node", b'{"metadata": {"name": 7}}', "Node: Expected `str`, got `int` - at `$.metadata.name`", id="name"
        ),
        pytest.param(
            "Run",
            b'{"metadata": {"name": "a", "resourceVersion": "-1"}}',
            "Run a: metadata.resourceVersion '-1' is not a number",
            id="version",
        ),
    ],
)
def test_one_clear_error(kind: str, data: bytes, want: str) -> None:
    """The error names the object, the problem and its path, as far as they can be determined."""
    with pytest.raises(DecodeError) as caught:
        KINDS.decoder.decode(kind, data)
    assert str(caught.value) == want


@pytest.mark.parametrize(
    ("data", "want"),
    [
        pytest.param(b'{"metadata": {%s}, "status": 7}' % WHOLE, Identity("a", "n", "u", "7"), id="odd status"),
        pytest.param(b'{"metadata": {%s, "labels": [1]}}' % WHOLE, Identity("a", "n", "u", "7"), id="odd labels"),
        pytest.param(
            b'{"status": 7, "metadata": {"uid": "u", "name": "a", "resourceVersion": "7"}}',
            Identity("a", "", "u", "7"),
            id="no namespace",
        ),
        pytest.param(b'{"metadata": {"name": "a", "resourceVersion": "7"}, "status": 7}', None, id="no uid"),
        pytest.param(b'{"metadata": {"name": "a", "uid": "u"}, "status": 7}', None, id="no version"),
        pytest.param(b'{"metadata": {"uid": "u", "resourceVersion": "7"}}', None, id="no name"),
        pytest.param(b'{"metadata": {"name": "", "uid": "u", "resourceVersion": "7"}, "spec": 1}', None, id="empty"),
        pytest.param(b'{"metadata": {"name": "a", "uid": "u", "resourceVersion": "x"}}', None, id="odd version"),
        pytest.param(b'{"metadata": {"name": "a", "uid": 7, "resourceVersion": "7"}}', None, id="odd uid"),
        pytest.param(b'{"metadata": null}', None, id="no metadata"),
        pytest.param(b'{"metadata": {%s}, "status"' % WHOLE, None, id="truncated"),
        pytest.param(b"7", None, id="no object"),
    ],
)
def test_an_error_says_which_object_it_is_about(data: bytes, want: Identity | None) -> None:
    """The error carries the object's full identity if those metadata fields are valid, and otherwise None."""
    with pytest.raises(DecodeError) as caught:
        KINDS.decoder.decode("Run", data)
    assert caught.value.undecodable.metadata == want
    assert caught.value.undecodable.fault == str(caught.value)


def test_deep_nesting_is_an_error_like_any_other() -> None:
    """A spec nested too deeply for the decoder raises a DecodeError that identifies the object."""
    depth = 100_000
    data = b'{"metadata":{%s},"spec":{"affinity":' % WHOLE + b"[" * depth + b"]" * depth + b"}}"
    with pytest.raises(DecodeError, match=r"^Run n/a: it is nested too deeply to be read$") as caught:
        KINDS.decoder.decode("Run", data)
    assert caught.value.undecodable.metadata == Identity(namespace="n", name="a", uid="u", resource_version="7")


@pytest.mark.parametrize("depth", [MAX_DEPTH + 100, 9990])
@pytest.mark.parametrize("field", ["affinity", "source"], ids=["a field that is kept", "a field that is skipped"])
def test_a_served_object_keeps_nothing_that_is_too_deep(field, depth):
    data = b'{"metadata":{%s},"spec":{"%s":' % (WHOLE, field.encode()) + b'{"x":' * depth + b"1" + b"}" * depth + b"}}"
    change = KINDS.decoder.decode_change("Run", b'{"type":"ADDED","object":%s}' % data)
    served = KINDS.decoder.decode_served("Run", data)
    assert served.metadata.name == "a"
    assert not is_too_deep(msgspec.json.encode([served, change and change.object]), MAX_DEPTH + 1)


def test_an_unknown_kind_is_a_bug() -> None:
    """Callers must only pass kinds that have a struct."""
    with pytest.raises(KeyError):
        KINDS.decoder.decode("ConfigMap", msgspec.Raw(b"{}"))


@pytest.mark.parametrize(
    ("conditions", "want"),
    [
        pytest.param(b"null", "", id="null"),
        pytest.param(b"[]", "", id="empty"),
        pytest.param(b'[{"type": 7, "more": [1]}, {}]', "", id="objects"),
        pytest.param(b'{"a": 1}', "Expected `array | null`, got `object` - at `$.status.conditions`", id="object"),
        pytest.param(b'"x"', "Expected `array | null`, got `str` - at `$.status.conditions`", id="text"),
        pytest.param(b"7", "Expected `array | null`, got `int` - at `$.status.conditions`", id="number"),
        pytest.param(b"[null]", "Expected `object`, got `null` - at `$.status.conditions[0]`", id="null within"),
        pytest.param(b"[{}, []]", "Expected `object`, got `array` - at `$.status.conditions[1]`", id="list within"),
    ],
)
def test_conditions_are_a_list_of_objects(conditions: bytes, want: str) -> None:
    """Conditions stay raw, but their shape is checked, because a bind would fail on any other."""
    data = b'{"metadata": {%s}, "status": {"conditions": %s}}' % (WHOLE, conditions)
    if not want:
        KINDS.decoder.decode("Run", data)
        return
    with pytest.raises(DecodeError) as caught:
        KINDS.decoder.decode("Run", data)
    assert str(caught.value) == f"Run n/a: {want}"


@pytest.mark.parametrize(
    "version", ["x", "-3", "+3", " 3", "3 ", "\uff13", "1_000", "1e3", "0x1", "1" * 40, "1" * 5000, "\u0000"]
)
def test_a_version_is_a_decimal_number(version: str) -> None:
    """Only the Kubernetes format (KEP-5504) of at most 128 bits is valid, although Python's int() accepts more."""
    data = json.dumps({"metadata": {"name": "a", "uid": "u", "resourceVersion": version}}).encode()
    with pytest.raises(DecodeError, match="is not a number"):
        KINDS.decoder.decode("Run", data)


@pytest.mark.parametrize(("levels", "want"), [(MAX_DEPTH, True), (MAX_DEPTH + 1, False)])
def test_the_limit_of_depth_is_ours(levels: int, *, want: bool) -> None:
    """Exactly MAX_DEPTH levels are accepted, including the object itself, regardless of the interpreter's limit."""
    within = levels - 2
    data = b'{"metadata": {%s}, "spec": {"affinity": %s}}' % (WHOLE, b"[" * within + b"]" * within)
    try:
        KINDS.decoder.decode("Run", data)
    except DecodeError:
        assert not want
    else:
        assert want


@pytest.mark.parametrize(
    ("text", "level", "want"),
    [
        pytest.param('{"a": {"b": [1]}, "c": [{}]}', 1, ['{"a": {"b": [1]}, "c": [{}]}'], id="outermost"),
        pytest.param('{"a": {"b": [1]}, "c": [{}]}', 2, ['{"b": [1]}', "[{}]"], id="second"),
        pytest.param('{"a": {"b": [1]}, "c": [{}]}', 3, ["[1]", "{}"], id="third"),
        pytest.param('{"a": 1}', 2, [], id="none"),
        pytest.param(r'{"{": "}", "a\"[": ["\\"], "\\": {"x": "]"}}', 2, [r'["\\"]', '{"x": "]"}'], id="in strings"),
        pytest.param('{"a": ["x', 2, [], id="cut off"),
        pytest.param("]]}{", 1, [], id="no JSON"),
        pytest.param("", 1, [], id="empty"),
    ],
)
def test_containers(text: str, level: int, want: list[str]) -> None:
    """Brackets in strings are ignored, and invalid JSON does not raise."""
    assert [text.encode()[start:end].decode() for start, end in containers(text.encode(), level)] == want


def test_without() -> None:
    """The removed containers become null, and the rest is unchanged."""
    data = b'{"a": {"b": [1]}, "c": [{}], "d": "{"}'
    assert json.loads(without(data, containers(data, 2))) == {"a": None, "c": None, "d": "{"}


def test_any_depth() -> None:
    """There is no recursion."""
    data = b'{"a":' * DEPTH + b"1" + b"}" * DEPTH
    assert json.loads(without(data, containers(data, 5))) == {"a": {"a": {"a": {"a": None}}}}
