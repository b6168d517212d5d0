"""Parsing of Pod specs: equal specs are shared, errors have a path, and unsupported constraints become caveats."""

from typing import Any

import msgspec
import pytest

from berth_server.kinds.pod.model import spec_parser
from berth_server.kinds.pod.model.objects import Pod, PodSpec, PodStatus
from berth_server.kinds.pod.model.pod_selectors import PodMeta
from berth_server.kinds.pod.model.spec import PodNeeds
from berth_server.kinds.pod.model.spec_cache import parse_pod
from testkit.objects.decoded import decoded_pod


def parsed(spec: dict[str, Any], **metadata: Any) -> PodNeeds:
    pod = decoded_pod({"metadata": {"name": "a", "namespace": "ns"} | metadata, "spec": spec})
    return parse_pod(pod.spec or PodSpec(), pod.metadata)


def affinity(side: str, required: object) -> dict[str, Any]:
    return {"affinity": {side: {"requiredDuringSchedulingIgnoredDuringExecution": required}}}


SPREAD = {"topologyKey": "zone", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}}
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"


def test_equal_specs_are_one_value() -> None:
    """Pods that differ only in name share one parsed spec."""
    spec = {"containers": [{"name": "main", "resources": {"requests": {"cpu": "1"}}}], "tolerations": [{"key": "a"}]}

    one, other = parsed(spec), parsed(spec, name="b")

    assert one is other
    assert hash(one) == hash(other)


def test_what_differs_from_pod_to_pod_is_not_parsed() -> None:
    """Replicas share one parsed spec, although each has its own Node, token volume and conditions."""
    container = {"name": "main", "resources": {"requests": {"cpu": "1"}}}
    seen = {"name": "main", "allocatedResources": {"cpu": "1"}, "containerID": "containerd://"}

    found = {
        id(
            parse_pod(
                msgspec.convert(
                    {
                        "nodeName": f"n{number}",
                        "containers": [container],
                        "volumes": [{"name": f"kube-api-access-{number}", "projected": {"sources": []}}],
                    },
                    PodSpec,
                ),
                PodMeta(f"web-{number}", "ns", labels={"index": str(number)}),
                msgspec.convert(
                    {
                        "conditions": [{"type": "Ready", "lastTransitionTime": f"2026-01-01T00:00:0{number}Z"}],
                        "containerStatuses": [{**seen, "containerID": f"containerd://{number}"}],
                    },
                    PodStatus,
                ),
            )
        )
        for number in range(3)
    }

    assert len(found) == 1


@pytest.mark.parametrize(
    ("spec", "other"),
    [
        pytest.param({"volumes": [{"name": "v", "ephemeral": {}}]}, {"name": "b"}, id="the name in a claim"),
        pytest.param(
            {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]},
            {"namespace": "b"},
            id="namespace",
        ),
        pytest.param(
            {"topologySpreadConstraints": [SPREAD | {"matchLabelKeys": ["app"]}]},
            {"labels": {"app": "b"}},
            id="a label",
        ),
    ],
)
def test_what_tells_pods_apart_is_kept(spec: dict[str, Any], other: dict[str, Any]) -> None:
    """Pods do not share a parsed spec if they differ in metadata that the parser read."""
    assert parsed(spec, labels={"app": "a"}) != parsed(spec, **({"labels": {"app": "a"}} | other))


@pytest.mark.parametrize(
    ("spec", "want_reason", "want_path"),
    [
        pytest.param({"nodeSelector": {"a": 1}}, "UnsupportedField", "spec.nodeSelector.a", id="selector of numbers"),
        pytest.param(
            {"tolerations": [{"operator": "Near"}]}, "UnsupportedField", "spec.tolerations[0].operator", id="operator"
        ),
        pytest.param(
            {"tolerations": [{"value": "v"}]}, "InvalidToleration", "spec.tolerations[0].operator", id="no key"
        ),
        pytest.param(
            {"tolerations": [{"key": "k" * 100, "operator": "Exists"}] * 10_000},
            "InvalidToleration",
            "spec.tolerations",
            id="1 MB of tolerations",
        ),
        pytest.param({"affinity": []}, "UnsupportedField", "spec.affinity", id="affinity of another type"),
        pytest.param(
            affinity("nodeAffinity", {"nodeSelectorTerms": []}),
            "InvalidAffinity",
            "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms",
            id="no node terms",
        ),
        pytest.param(
            affinity(
                "nodeAffinity",
                {"nodeSelectorTerms": [{"matchExpressions": [{"key": "a", "operator": "Gt", "values": []}]}]},
            ),
            "InvalidAffinity",
            "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0]"
            ".matchExpressions[0].values",
            id="Gt without a value",
        ),
        pytest.param(
            affinity("podAffinity", [{"labelSelector": {}}]),
            "InvalidAffinity",
            "spec.affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey",
            id="a term without a topology key",
        ),
        pytest.param(
            {"affinity": {"podAntiAffinity": {PREFERRED: [{"weight": -1, "podAffinityTerm": {"topologyKey": "a"}}]}}},
            "InvalidAffinity",
            f"spec.affinity.podAntiAffinity.{PREFERRED}[0].weight",
            id="a negative weight",
        ),
        pytest.param(
            {"topologySpreadConstraints": [SPREAD | {"maxSkew": 0}]},
            "InvalidTopologySpread",
            "spec.topologySpreadConstraints[0].maxSkew",
            id="no skew",
        ),
        pytest.param(
            {"topologySpreadConstraints": [SPREAD | {"whenUnsatisfiable": "Perhaps"}]},
            "UnsupportedField",
            "spec.topologySpreadConstraints[0].whenUnsatisfiable",
            id="an unknown action",
        ),
        pytest.param(
            {"containers": [{"ports": [{"hostPort": 70_000}]}]},
            "InvalidPorts",
            "spec.containers[0].ports[0].hostPort",
            id="a port that is none",
        ),
        pytest.param({"containers": [{}] * 1000}, "InvalidSpec", "spec.containers", id="a thousand containers"),
        pytest.param({"schedulingGates": "no"}, "UnsupportedField", "spec.schedulingGates", id="gates of another type"),
    ],
)
def test_a_malformed_spec_is_named(spec: dict[str, Any], want_reason: str, want_path: str) -> None:
    """The error has a fixed reason and the path of the value, and its message starts with the path."""
    fault = parsed(spec).fault

    assert fault is not None
    assert (fault.reason, fault.path) == (want_reason, want_path)
    assert fault.message.startswith(want_path)


@pytest.mark.parametrize(
    "value",
    [
        pytest.param(b"1e999", id="a large float"),
        pytest.param(b"9" * 10_000, id="a long integer"),
        pytest.param(b'"\xff"', id="no UTF-8"),
    ],
)
@pytest.mark.parametrize(
    ("spec", "status"),
    [
        pytest.param({"tolerations": "VALUE"}, {}, id="tolerations"),
        pytest.param({"containers": [{"resources": "VALUE"}]}, {}, id="resources"),
        pytest.param({"initContainers": [{"ports": "VALUE"}]}, {}, id="ports"),
        pytest.param({}, {"containerStatuses": [{"allocatedResources": "VALUE"}]}, id="status"),
    ],
)
def test_a_field_that_cannot_be_decoded_is_a_fault(spec, status, value) -> None:
    """These fields stay JSON until they are parsed. The Pod keeps its scheduler, and what else it holds on its Node."""
    readable = {"resources": {"requests": {"cpu": "3"}}, "ports": [{"hostPort": 80}]}
    spec = spec | {"containers": [readable, *spec.get("containers", ())]}
    whole = {"metadata": {"name": "a"}, "spec": spec | {"nodeName": "n", "schedulerName": "berth"}, "status": status}
    pod = msgspec.json.decode(msgspec.json.encode(whole).replace(b'"VALUE"', value), type=Pod)

    needs = parse_pod(pod.spec, pod.metadata, pod.status)

    assert (needs.fault.reason, needs.scheduler_name) == ("InvalidSpec", "berth")
    assert (dict(needs.requests).get("cpu"), [each.port for each in needs.host_ports]) == (3000, [80])


@pytest.mark.parametrize(
    ("spec", "want_caveats"),
    [
        pytest.param({}, (), id="nothing"),
        pytest.param(
            {"volumes": [{"name": "v", "persistentVolumeClaim": {}}]},
            ("VolumeBinding (1 claim to be made)",),
            id="a claim without a name",
        ),
    ],
)
def test_what_is_not_judged_is_a_caveat(spec: dict[str, Any], want_caveats: tuple[str, ...]) -> None:
    """An unsupported constraint is never silently ignored."""
    assert parsed(spec).caveats == want_caveats


def test_match_label_keys_narrow_a_term_to_the_pods_own_values() -> None:
    """Keys that are not among the Pod's labels are ignored."""
    term = {"topologyKey": "zone", "labelSelector": {}, "matchLabelKeys": ["rev", "gone"], "mismatchLabelKeys": ["app"]}

    (found,) = parsed(affinity("podAffinity", [term]), labels={"rev": "1", "app": "x"}).affinities.required

    assert found.matches("ns", None, {"rev": "1", "app": "y"})
    assert not found.matches("ns", None, {"rev": "1", "app": "x"})
    assert not found.matches("ns", None, {"rev": "2"})
    assert not found.matches("other", None, {"rev": "1"})


@pytest.mark.parametrize(
    ("one", "other", "want_conflict"),
    [
        pytest.param({"hostPort": 80}, {"hostPort": 80}, True, id="the same"),
        pytest.param({"hostPort": 80}, {"hostPort": 81}, False, id="another number"),
        pytest.param({"hostPort": 80}, {"hostPort": 80, "protocol": "UDP"}, False, id="another protocol"),
        pytest.param({"hostPort": 80}, {"hostPort": 80, "hostIP": "10.0.0.1"}, True, id="every address"),
        pytest.param(
            {"hostPort": 80, "hostIP": "10.0.0.2"}, {"hostPort": 80, "hostIP": "10.0.0.1"}, False, id="two addresses"
        ),
    ],
)
def test_host_ports_conflict(one: dict[str, Any], other: dict[str, Any], *, want_conflict: bool) -> None:
    """The check is symmetric."""
    (left,) = parsed({"containers": [{"ports": [one]}]}).host_ports
    (right,) = parsed({"containers": [{"ports": [other]}]}).host_ports

    assert left.conflicts(right) is right.conflicts(left) is want_conflict


def test_the_labels_that_a_binding_adds_do_not_cause_a_second_parse(monkeypatch):
    named = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]}
    spec = affinity("nodeAffinity", {"nodeSelectorTerms": [named]})
    pending = parsed(spec)
    monkeypatch.delattr("berth_server.kinds.pod.model.spec_parser.parse_manifest")
    assert parsed(spec | {"nodeName": "n1"}, labels={"topology.kubernetes.io/zone": "a"}) is pending


def _on_node(name):
    named = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]}
    return affinity("nodeAffinity", {"nodeSelectorTerms": [named]})


def _claiming(*names, more=()):
    return {"volumes": [*({"name": "data", "persistentVolumeClaim": {"claimName": name}} for name in names), *more]}


@pytest.mark.parametrize("own", [pytest.param(_on_node, id="DaemonSet"), pytest.param(_claiming, id="StatefulSet")])
def test_the_template_of_siblings_is_parsed_once(own, monkeypatch):
    spec = {"topologySpreadConstraints": [SPREAD]}
    first = parsed(spec | own("first"), labels={"index": "0"})
    monkeypatch.delattr("berth_server.kinds.pod.model.spec_parser.parse_manifest")
    assert parsed(spec | own("second"), labels={"index": "1"}) != first


@pytest.mark.parametrize(
    "common",
    [
        pytest.param({"containers": [{"image": "a", "resources": {"requests": {"cpu": "1"}}}]}, id="valid"),
        pytest.param({"containers": [{"resources": {"requests": {"cpu": "much"}}}]}, id="an earlier error"),
        pytest.param({"tolerations": 7}, id="a later error"),
        pytest.param({"topologySpreadConstraints": [SPREAD | {"matchLabelKeys": ["index"]}]}, id="reads labels"),
    ],
)
@pytest.mark.parametrize(
    "own",
    [
        pytest.param(_on_node("n1"), id="Node"),
        pytest.param(affinity("nodeAffinity", 7), id="malformed Node"),
        pytest.param(_claiming("a", "b", "a") | _on_node("n1"), id="claims and Node"),
        pytest.param(_claiming("a", "", None, 7), id="unnamed claims"),
        pytest.param(_claiming("a", more=[{"name": "e", "ephemeral": {}}, {"image": {"reference": "i"}}]), id="mixed"),
        pytest.param(_claiming("a") | affinity("podAffinity", [{"topologyKey": "z"}] * 255), id="too costly"),
    ],
)
def test_a_running_sibling_has_the_needs_and_the_error_of_a_whole_parse(common, own):
    raw, labels = common | own, {"index": "1"}
    whole = spec_parser.PodManifest(msgspec.convert(raw, PodSpec), None, "ns", "a", labels, None)
    assert parsed(raw | {"nodeName": "n1"}, labels=labels) == spec_parser.parse_manifest(whole)
