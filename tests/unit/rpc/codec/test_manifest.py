"""Conversion of a protobuf Struct back to the JSON manifest that it was built from."""

import math
from types import MappingProxyType
from typing import Any

import msgspec
import pytest
from google.protobuf.struct_pb2 import Struct
from hypothesis import given
from hypothesis import strategies as st

import berth
from berth_server.api.errors import PlacementError
from berth_server.rpc.codec.decode_groups import plan_group_request
from berth_server.rpc.codec.fields import Violations
from berth_server.rpc.codec.manifest import decode_hypothetical_item
from testkit.fakes.clock import no_pause

EXACT = 2**53

_numbers = st.integers(-EXACT + 1, EXACT - 1) | st.floats(-1e15, 1e15, allow_nan=False)
_values = st.recursive(
    st.none() | st.booleans() | _numbers | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=5), inner, max_size=4),
    max_leaves=20,
)


def _decoded(content: dict[str, Any]) -> Any:
    struct = Struct()
    struct.update(content)
    check = Violations()
    return msgspec.json.decode(check.result_or_raise(decode_hypothetical_item(struct, "item.manifest", check)).manifest)


@pytest.mark.costly
@given(spec=_values)
def test_keeps_every_json_value(spec: Any) -> None:
    """Any JSON value with numbers below 2^53 survives the round trip, and whole numbers come back as integers."""
    want = {"kind": "Run", "metadata": {"name": "n", "namespace": "a"}, "spec": spec}
    got = _decoded(want)
    assert got == want
    assert _whole_floats(got) == []


def _whole_floats(value: Any) -> list[float]:
    if isinstance(value, dict):
        return [bad for each in value.values() for bad in _whole_floats(each)]
    if isinstance(value, list):
        return [bad for each in value for bad in _whole_floats(each)]
    return [value] if isinstance(value, float) and math.floor(value) == value else []


@pytest.mark.parametrize(
    ("metadata", "want"),
    [
        pytest.param({}, {"name": "hypothetical", "namespace": "default"}, id="empty"),
        pytest.param(None, {"name": "hypothetical", "namespace": "default"}, id="null"),
        pytest.param(
            {"name": "", "namespace": None}, {"name": "hypothetical", "namespace": "default"}, id="empty-name"
        ),
        pytest.param(
            {"name": "n", "labels": {"a": "b"}}, {"name": "n", "labels": {"a": "b"}, "namespace": "default"}, id="named"
        ),
    ],
)
def test_fills_in_name_and_namespace(metadata: Any, want: dict[str, Any]) -> None:
    """A hypothetical Run needs no name."""
    assert _decoded({"kind": "Run", "metadata": metadata})["metadata"] == want


def test_null_labels_are_empty_and_others_are_named() -> None:
    """Null labels and annotations become empty strings, as in the API server. A non-string label is a violation."""
    body = {"kind": "Run", "metadata": {"labels": {"a": None, "b": "c"}, "annotations": {"d": None}}}
    metadata = _decoded(body)["metadata"]
    assert (metadata["labels"], metadata["annotations"]) == ({"a": "", "b": "c"}, {"d": ""})
    struct = Struct()
    struct.update({"kind": "Run", "metadata": {"labels": {"version": 1}}})
    check = Violations()
    decode_hypothetical_item(struct, "item.manifest", check)
    with pytest.raises(Exception, match=r"item\.manifest\.metadata\.labels\[version\]"):
        check.raise_if_any()


def test_needs_no_metadata_at_all() -> None:
    """A manifest needs only a kind."""
    want = {"kind": "Run", "metadata": {"name": "hypothetical", "namespace": "default"}}
    assert _decoded({"kind": "Run"}) == want


@pytest.mark.parametrize("sign", [1, -1])
def test_the_largest_exact_number_passes(sign: int) -> None:
    """2^53 - 1 is accepted. From 2^53 on, a double cannot represent every integer."""
    assert _decoded({"kind": "Run", "spec": {"n": sign * (EXACT - 1)}})["spec"] == {"n": sign * (EXACT - 1)}


async def test_violations_take_bounded_memory() -> None:
    """Each violation's path repeats its parent keys, so without a limit memory is quadratic in the request size."""
    manifest = {"kind": "Run", "k" * 10_000: [math.nan] * 4000}
    with pytest.raises(PlacementError, match="10000 fields are wrong") as caught:
        await plan_group_request(berth.inline_group(*[manifest] * 5), no_pause(), deadline=None)
    assert sum(len(each.field) for each in caught.value.violations) < 2**23


@pytest.mark.costly
@given(spec=_values)
def test_the_sdk_fills_a_struct_as_protobuf_does(spec):
    want = Struct()
    want.update({"spec": spec})
    assert berth.manifest({"spec": spec}).manifest == want


def test_the_sdk_sends_no_managed_fields_and_leaves_its_argument_alone():
    pod = {"kind": "Pod", "metadata": {"name": "a", "managedFields": [{"manager": "kubelet"}]}}
    assert berth.manifest(pod) == berth.manifest({"kind": "Pod", "metadata": {"name": "a"}})
    assert pod["metadata"]["managedFields"]


@pytest.mark.parametrize(
    "form",
    [
        pytest.param(lambda struct: struct, id="a Struct"),
        pytest.param(lambda struct: dict(struct.items()), id="a dict of Structs"),
        pytest.param(lambda struct: MappingProxyType(dict(struct.items())), id="a read-only mapping"),
    ],
)
def test_the_sdk_takes_any_mapping_as_a_manifest(form):
    item = berth.manifest({"kind": "Pod", "metadata": {"name": "a"}, "spec": {"containers": [{"name": "main"}]}})
    assert berth.manifest(form(item.manifest)) == item
