"""Whatever JSON the API server stores byte for byte is read, in every watched kind, from a list and from a watch."""

import json

import msgspec
import pytest

from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from berth_server.kube.client.exchange import Response
from berth_server.kube.informer.pages import listings_of, page_of
from berth_server.kube.informer.watchlines import event_of
from berth_server.objects.json_repair import repaired, unfolded
from testkit.builders import metadata
from testkit.kinds import pod_kind
from testkit.pods import SCHEDULING

KINDS = Kinds([run_kind(), pod_kind(SCHEDULING)])
TEXTS = {
    "a byte that is not UTF-8": b'"a\xffb"',
    "such a byte in a key": b'{"\xff":1}',
    "an encoded surrogate": b'"\xed\xa0\x80"',
    "the first half of a pair": rb'"\ud800"',
    "the second half of a pair": rb'{"\uDC00":"\ud800\u0041"}',
}
FOLDED = {
    "a number beyond float64": b"[-1e999]",
    "5,000 digits": b"9" * 5000,
    "600 levels": b'{"\\"[":' * 600 + b"1" + b"}" * 600,
    "5,000 levels": b"[" * 5000 + b"]" * 5000,
}
ODD = TEXTS | FOLDED | {"just below the limit of depth": b'{"a":' * 485 + b"1" + b"}" * 485}


def with_odd_fields(kind, name, value):
    """Build an object that has the value in each field that some kind stores unchanged."""
    marks = {"managedFields": [{"manager": "m", "fieldsV1": "ODD"}]}
    config = [{"opaque": {"driver": "d", "parameters": "ODD"}}]
    pod = {"containers": [], "volumes": [{"name": "v", "ephemeral": {"volumeClaimTemplate": {"metadata": marks}}}]}
    claim = {"devices": {"config": config}}
    of_kind = {
        "Pod": {"spec": pod},
        "DeviceClass": {"spec": {"config": config}},
        "ResourceClaim": {"spec": claim, "status": {"allocation": claim, "devices": [{"data": "ODD"}]}},
        "ResourceClaimTemplate": {"spec": {"metadata": marks, "spec": claim}},
    }
    controller = {"replicas": 1, "template": {"metadata": marks, "spec": pod}}
    controller["volumeClaimTemplates"] = [{"metadata": marks | {"name": "data"}}]
    content = of_kind.get(kind, {"spec": controller})
    thing = {"metadata": metadata(name, "ns", name, 5) | marks} | content
    return json.dumps(thing).encode().replace(b'"ODD"', value)


@pytest.mark.parametrize("value", ODD.values(), ids=ODD)
def test_every_kind_is_read(value):
    for kind in KINDS.followed:
        odd = with_odd_fields(kind, "odd", value)
        body = b'{"metadata":{"resourceVersion":"9"},"items":[%b,%b]}' % (odd, with_odd_fields(kind, "plain", b"{}"))
        (listing,) = listings_of(page_of(Response(200, body)), kind, KINDS.decoder, first=True)
        event = event_of(kind, b'{"type":"ADDED","object":%b}' % odd, KINDS.decoder)
        assert (list(listing.undecodable), event.undecodable) == ([], None)
        resources = [*listing.resources, event.resource]
        assert [resource.metadata.name for resource in resources] == ["odd", "plain", "odd"]
        for follower, _ in KINDS.followers(kind):
            seen = [follower.decoding.translate(resource, monotonic=0.0, before=None) for resource in resources]
            assert len(set(map(type, seen))) == 1, kind


@pytest.mark.parametrize(
    ("given", "want"),
    [
        pytest.param(b'"a\xffb"', "a\ufffdb", id="a byte"),
        pytest.param(rb'"\ud800\ud83d\ude00\ude00"', "\ufffd\U0001f600\ufffd", id="a pair between halves"),
        pytest.param(rb'"\\ud800"', "\\ud800", id="an escaped backslash"),
        pytest.param(b'["1e999",1e99,-5]', ["1e999", 1e99, -5], id="no number out of range"),
    ],
)
def test_text_reads_as_in_go(given, want):
    assert msgspec.json.decode(repaired(given)) == want


@pytest.mark.parametrize("value", FOLDED.values(), ids=FOLDED)
def test_a_write_restores_what_was_folded(value):
    assert unfolded(msgspec.json.encode(msgspec.json.decode(repaired(value)))) == value


@pytest.mark.parametrize(
    "text",
    [
        pytest.param('berth.dev/folded:1},"results":{"a":1', id="a number and more"),
        pytest.param('berth.dev/folded:{},"results":{}', id="two values"),
        pytest.param('berth.dev/folded:{"a":"}', id="an open string"),
        pytest.param('"berth.dev/folded:{}', id="inside a string"),
    ],
)
def test_a_users_text_cannot_change_the_rest_of_a_write(text):
    body = msgspec.json.encode({"parameters": {"a": text}})
    assert unfolded(body) == body
