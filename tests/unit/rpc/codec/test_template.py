"""A manifest with a Pod template is evaluated as one of its Pods."""

import copy
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest
from google.protobuf.struct_pb2 import Struct

from berth_server.kinds.pod.simulation.admission.chain import admit
from berth_server.rpc.codec.fields import Violations
from berth_server.rpc.codec.manifest import decode_hypothetical_item
from berth_server.state.indexes import Indexes
from testkit.soaks.fuzz import MANIFESTS, VALUES

Json = dict[str, Any]
MAIN = {"name": "main", "resources": {"requests": {"cpu": "1"}}}


def pod_template(spec: Json | None = None, **metadata: Any) -> Json:
    """Build a template."""
    return {"metadata": metadata, "spec": {"containers": [MAIN]} | (spec or {})}


def read(content: Json) -> Json:
    """Return the Pod of a manifest."""
    struct = Struct()
    struct.update(content)
    check = Violations()
    item = check.result_or_raise(decode_hypothetical_item(struct, "item.manifest", check))
    assert item.kind == "Pod"
    found: Json = msgspec.json.decode(item.manifest)
    return found


@pytest.mark.parametrize(
    "content",
    [
        pytest.param(
            {"kind": "Deployment", "apiVersion": "apps/v1", "spec": {"template": pod_template(labels={"a": "b"})}},
            id="deployment",
        ),
        pytest.param(
            {"kind": "Job", "apiVersion": "batch/v1", "spec": {"template": pod_template(labels={"a": "b"})}}, id="job"
        ),
        pytest.param(
            {"kind": "CronJob", "spec": {"jobTemplate": {"spec": {"template": pod_template(labels={"a": "b"})}}}},
            id="cron-job",
        ),
        pytest.param(
            {"kind": "PodTemplate", "apiVersion": "v1", "template": pod_template(labels={"a": "b"})}, id="template"
        ),
    ],
)
def test_it_is_the_pod_of_the_template(content: Json) -> None:
    """Labels come from the template, name and namespace from the workload. The controller adds its labels."""
    found = read(content | {"metadata": {"name": "api", "namespace": "shop", "labels": {"not": "these"}}})
    job = {f"{prefix}{key}" for prefix in ("batch.kubernetes.io/", "") for key in ("job-name", "controller-uid")}
    added = {"Deployment": {"pod-template-hash"}, "Job": job, "CronJob": job}.get(content["kind"], set())
    metadata = found["metadata"]
    assert (metadata["name"], metadata["namespace"], metadata["labels"]["a"]) == ("api", "shop", "b")
    assert metadata["labels"].keys() == {"a", *added}
    assert content["kind"] != "Job" or metadata["labels"]["job-name"] == "api"
    assert found["spec"]["containers"] == [MAIN]


def test_requests_come_from_limits() -> None:
    """Missing requests default to the limits, as in the API server. Explicit requests are kept."""
    resources = {"limits": {"cpu": "2", "memory": "1Gi"}, "requests": {"cpu": "1"}}
    found = read({"kind": "Pod", "spec": {"containers": [{"name": "main", "resources": resources}]}})
    found = msgspec.json.decode(admit(msgspec.json.encode(found), {}, Indexes({})).manifest)
    assert found["spec"]["containers"][0]["resources"]["requests"] == {"cpu": "1", "memory": "1Gi"}


@pytest.mark.parametrize(
    ("host_network", "want"), [pytest.param(False, 6, id="own-network"), pytest.param(True, 7, id="host-network")]
)
def test_pods_of_a_daemon_set_tolerate_more(host_network: bool, want: int) -> None:  # noqa: FBT001
    """The DaemonSet controller's tolerations are appended to those of the template."""
    own = {"key": "dedicated", "operator": "Exists"}
    template = pod_template({"tolerations": [own], "hostNetwork": host_network})
    found = read({"kind": "DaemonSet", "spec": {"template": template}})
    assert found["spec"]["tolerations"][0] == own
    assert len(found["spec"]["tolerations"]) == 1 + want


def test_claims_that_would_be_made_have_no_name() -> None:
    """StatefulSet claim templates and ephemeral volumes stay templates. A named claim is kept."""
    named = {"name": "shared", "persistentVolumeClaim": {"claimName": "shared"}}
    template = pod_template({"volumes": [named, {"name": "scratch", "ephemeral": {"volumeClaimTemplate": {}}}]})
    claims = [{"metadata": {"name": "data"}}]
    found = read({"kind": "StatefulSet", "spec": {"template": template, "volumeClaimTemplates": claims}})
    assert found["spec"]["volumes"] == [
        named,
        *(
            {"name": name, "persistentVolumeClaim": {"template": {"metadata": {"name": name}, "spec": {}}}}
            for name in ("scratch", "data")
        ),
    ]


@pytest.mark.parametrize(
    "spec",
    [
        pytest.param({"containers": 3}, id="containers"),
        pytest.param({"containers": [3, {"resources": 3}, {"resources": {"limits": 3}}]}, id="resources"),
        pytest.param({"volumes": [3, {"ephemeral": 3}], "tolerations": 3}, id="volumes"),
    ],
)
def test_what_is_malformed_stays(spec: Json) -> None:
    """Malformed fields are passed through, and are validated later with the rest of the spec."""
    found = read({"kind": "DaemonSet", "spec": {"template": {"spec": spec}}})
    assert spec.items() <= found["spec"].items()


def with_each_part_wrong(node: Any, whole: Any) -> Iterator[Any]:
    """Yield `whole` with each value under its subtree `node` replaced in turn by values of every type."""
    for key in list(node) if isinstance(node, dict) else range(len(node)):
        meant = node[key]
        for value in VALUES:
            node[key] = value
            yield whole
        node[key] = meant
        if isinstance(meant, (dict, list)):
            yield from with_each_part_wrong(meant, whole)


@pytest.mark.one_in(5)
@pytest.mark.parametrize("manifest", [pytest.param(each, id=each["kind"]) for each in MANIFESTS])
def test_a_part_of_a_wrong_type_never_breaks_it(manifest: Json) -> None:
    """A value of the wrong type at any position never raises, and the item always has a namespace and a kind."""
    whole = copy.deepcopy(manifest)
    tried = 0
    for wrong in with_each_part_wrong(whole, whole):
        struct, check = Struct(), Violations()
        struct.update(wrong)
        item = decode_hypothetical_item(struct, "item.manifest", check)
        assert item.namespace
        assert item.kind in {"Run", "Pod"}
        tried += 1
    assert tried > 100
