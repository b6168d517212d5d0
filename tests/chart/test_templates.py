"""Renders every template of the chart with a range of values."""

import base64
import json
import re
from importlib.metadata import version
from typing import Any, Final

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from testkit.chart.rendering import CHART, Chart, Json, RefusedError

ALL: Final[Json] = {
    "metrics": {
        "serviceMonitor": {"enabled": True},
        "prometheusRule": {"enabled": True},
        "tls": True,
        "tokenSecretName": "scrapers",
    },
    "grafanaDashboard": {"enabled": True},
    "networkPolicy": {"enabled": True},
    "extender": {"enabled": True},
    "preemption": {"enabled": True, "taintNodes": True},
    "kinds": {"pod": {"mode": "schedule"}},
    "acceptSharedNodes": True,
    "groups": {"podGroup": "v1beta1", "compositePodGroup": "v1beta1"},
    "extraObjects": [{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "{{ .Release.Name }}-more"}}],
}
ASKERS: Final[Json] = {"askers": [{"namespace": "a", "name": "python"}, {"namespace": "b", "name": "bash"}]}
POLICY: Final = {"ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"}
GUARD: Final = {"StatefulSet", "ValidatingWebhookConfiguration"}
NO_GUARD: Final[Json] = {"guard": {"enabled": False}}
USUAL: Final = {
    *POLICY,
    *GUARD,
    "ServiceAccount",
    "Secret",
    "ConfigMap",
    "ClusterRole",
    "ClusterRoleBinding",
    "Role",
    "RoleBinding",
    "Service",
    "Deployment",
    "PodDisruptionBudget",
    "Pod",
    "FlowSchema",
}


@pytest.mark.parametrize(
    ("values", "want_more", "want_less"),
    [
        pytest.param({}, set(), set(), id="defaults"),
        pytest.param(ALL, {"ServiceMonitor", "PrometheusRule", "NetworkPolicy", "Job"}, set(), id="everything"),
        pytest.param({"role": "reader"}, set(), {"FlowSchema", *POLICY, *GUARD}, id="readers write nothing"),
        pytest.param({"leaderElection": {"flowSchema": False}}, set(), {"FlowSchema"}, id="no FlowSchema"),
        pytest.param({"replicaCount": 1} | NO_GUARD, set(), {"PodDisruptionBudget", *GUARD}, id="one replica"),
        pytest.param(
            {"rbac": {"create": False}, "serviceAccount": {"create": False, "name": "theirs"}},
            set(),
            {"ServiceAccount", "ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding", "FlowSchema", *GUARD},
            id="rights of their own",
        ),
        pytest.param(
            {"tls": {"mode": "secret", "secretName": "ours"}} | NO_GUARD,
            set(),
            {"Secret", *GUARD},
            id="a Secret that is there",
        ),
        pytest.param(
            {"tls": {"mode": "certManager", "certManager": {"issuerRef": {"name": "ca"}}}} | NO_GUARD,
            {"Certificate"},
            {"Secret", *GUARD},
            id="cert-manager",
        ),
        pytest.param(
            {"tls": {"mode": "disabled"}, "metrics": {"enabled": False}} | NO_GUARD,
            set(),
            {"Secret", "Service", "Pod", *GUARD},
            id="loopback alone",
        ),
    ],
)
def test_what_is_rendered(chart: Chart, values: Json, want_more: set[str], want_less: set[str]) -> None:
    """Lint passes and the expected kinds render. All objects have the chart label, and a namespace if namespaced."""
    assert "0 chart(s) failed" in chart.run(["lint", "--strict", str(CHART), "--values", "-"], json.dumps(values))
    rendered = chart.render(values)
    assert rendered.kinds == (USUAL | want_more) - want_less
    for each in rendered.objects:
        if each["metadata"]["name"] == "berth-more":
            continue
        assert each["metadata"]["labels"]["helm.sh/chart"] == f"berth-{version('berth-scheduler')}"
        assert ("namespace" in each["metadata"]) == (
            not each["kind"].startswith(("ClusterRole", "FlowSchema", "ValidatingWebhook", *POLICY))
        )


def test_every_template_is_covered(chart: Chart) -> None:
    """The values in `ALL`, with the remote driver, askers and the policies, render every template that has objects."""
    policies = "--set=routing.enabled=true,kinds.pod.runtimePods=true,rescuePolicy.enabled=true,guard.enabled=true"
    text = chart.render(ALL | ASKERS | {"driver": "remote"}, flags=[policies]).text
    text += chart.render({"kinds": {"run": {"poolMetrics": 1}}}).text  # the token of ALL replaces the chart's own
    sources = set(re.findall(r"^# Source: berth/(.+)$", text, re.MULTILINE))
    files = {str(path.relative_to(CHART)) for path in (CHART / "templates").rglob("*.yaml")}
    # The hooks need a cluster: see test_chart.py and test_guard_releases.py in tests/cluster.
    assert sources == files - {"templates/validate.yaml", "templates/lease.yaml", "templates/guard-removal.yaml"}


def test_no_tls_port_is_declared_as_plain_text(chart: Chart) -> None:
    """Istio reads the protocol from appProtocol, or else from the start of the port's name."""
    ports = [port for service in chart.render(ALL).all("Service") for port in service["spec"]["ports"]]
    protocols = {port.get("appProtocol", port["name"].partition("-")[0]) for port in ports}
    assert protocols == {"tls", "extender", "metrics"}


def test_the_namespace_can_be_overridden(chart: Chart) -> None:
    """The release namespace appears in no object, subject, name or alert."""
    assert not re.search(r"\bplacing\b", chart.render(ALL | {"namespaceOverride": "other"}).text)


def test_askers_get_the_servers_ca_and_may_only_view_their_own_namespace(chart: Chart) -> None:
    rendered = chart.render(ASKERS)
    ca = base64.b64decode(rendered.named("Secret", "berth-tls")["data"]["ca.crt"]).decode()
    assert rendered.named("ConfigMap", "berth-connection")["data"]["ca.crt"] == ca
    granted = {
        (binding["metadata"]["namespace"], subject["name"], binding["roleRef"]["name"])
        for binding in rendered.all("RoleBinding")
        if binding["metadata"]["name"] == "berth-askers"
        for subject in binding["subjects"]
    }
    assert granted == {("a", "python", "berth-viewer"), ("b", "bash", "berth-viewer")}


def test_a_cluster_may_lack_the_prometheus_operator(chart: Chart) -> None:
    """`renderMode` decides whether the operator's objects are skipped, are rendered, or fail the rendering."""

    def kinds(mode: str) -> set[str]:
        return chart.render({"metrics": ALL["metrics"] | {"renderMode": mode}}, operator=False).kinds - USUAL

    assert kinds("skipIfMissing") == set()
    assert kinds("alwaysRender") == {"ServiceMonitor", "PrometheusRule"}
    with pytest.raises(RefusedError, match="install the Prometheus Operator"):
        kinds("failIfMissing")


def test_the_test_pod_runs_where_the_server_does(chart: Chart) -> None:
    """It can pull the image, tolerates the same taints, and passes the NetworkPolicy."""
    shared = {"imagePullSecrets": [{"name": "a"}], "nodeSelector": {"b": "c"}, "tolerations": [{"key": "d"}]}
    caller = {"namespaceSelector": {"matchLabels": {"team": "a"}}}
    rendered = chart.render({**shared, "networkPolicy": {"enabled": True, "callers": [caller]}})
    pod, policy = rendered["Pod"], rendered.named("NetworkPolicy", "berth")["spec"]
    assert {key: pod["spec"][key] for key in shared} == shared
    given, own, _replicas = policy["ingress"][0]["from"]
    assert given == caller
    assert own["podSelector"]["matchLabels"].items() <= pod["metadata"]["labels"].items()
    assert policy["policyTypes"] == ["Ingress", "Egress"]
    assert {53, 443, 6443} <= {each["port"] for each in policy["egress"][0]["ports"]}


def test_the_headless_service_has_the_port_of_the_pods(chart: Chart) -> None:
    """A headless Service does not map ports."""
    services = chart.render({"service": {"port": 443}} | NO_GUARD).all("Service")
    ports = {each["metadata"]["name"]: each["spec"]["ports"][0]["port"] for each in services}
    assert ports == {"berth": 443, "berth-replicas": 50051, "berth-metrics": 9464}


@pytest.mark.parametrize("seconds", [0, 5, 9])
def test_a_rollout_deletes_the_next_replica_only_after_the_last_has_stopped(chart: Chart, seconds: int) -> None:
    """Otherwise a replica that has left the Service could win the Lease."""
    assert chart.render({"preStopSleepSeconds": seconds})["Deployment"]["spec"]["minReadySeconds"] > seconds


def test_the_container_is_restricted(chart: Chart) -> None:
    """All Pods meet the `restricted` Pod Security Standard and have a read-only root file system."""
    rendered = chart.render()
    pods = [
        *(rendered[kind]["spec"]["template"]["spec"] for kind in ("Deployment", "StatefulSet")),
        rendered["Pod"]["spec"],
    ]
    for spec in pods:
        (container,) = spec["containers"]
        assert spec["securityContext"]["runAsNonRoot"]
        assert spec["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
        assert container["securityContext"] == {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
        }


def test_probes_ask_the_port_of_health(chart: Chart) -> None:
    """The health port has no TLS, which the kubelet's gRPC probes lack. Readiness checks PlacementService."""
    container = chart.render().container
    ports = {each["name"]: each["containerPort"] for each in container["ports"]}
    assert ports == {"grpc": 50051, "health": 50052, "metrics": 9464}
    for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
        assert container[probe]["grpc"]["port"] == ports["health"]
    assert container["readinessProbe"]["grpc"]["service"] == "berth.v1.PlacementService"
    assert "service" not in container["livenessProbe"]["grpc"]


def test_the_generated_certificate_is_for_the_service(chart: Chart) -> None:
    """The certificate has the Services' DNS names, matches its key, and is signed by the CA in the Secret."""
    secret = chart.render({"tls": {"extraNames": ["berth.example.com"]}}).named("Secret", "berth-tls")
    data = {name: base64.b64decode(value) for name, value in secret["data"].items()}
    certificate, authority = (x509.load_pem_x509_certificate(data[name]) for name in ("tls.crt", "ca.crt"))
    certificate.verify_directly_issued_by(authority)
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert set(names.get_values_for_type(x509.DNSName)) == {
        *(
            service + domain
            for service in ("berth", "berth-replicas")
            for domain in ("", ".placing", ".placing.svc", ".placing.svc.cluster.local")
        ),
        "localhost",
        "berth.example.com",
    }
    key: Any = load_pem_private_key(data["tls.key"], None)
    assert key.public_key().public_numbers() == certificate.public_key().public_numbers()  # type: ignore[union-attr]


def test_a_change_of_the_configuration_brings_new_pods(chart: Chart) -> None:
    """Only the server's configuration affects the checksum. An image digest takes precedence over a tag."""

    def checksum(values: Json) -> str:
        annotations = chart.render(values)["Deployment"]["spec"]["template"]["metadata"]["annotations"]
        found: str = annotations["checksum/config"]
        return found

    assert checksum({}) == checksum({"service": {"port": 443}}) != checksum({"events": False})
    image = {"repository": "example.com/berth", "tag": "1", "digest": f"sha256:{'0' * 64}"}
    assert chart.render({"image": image}).container["image"] == f"example.com/berth@sha256:{'0' * 64}"


def test_replicas_are_spread_and_replaced_one_by_one(chart: Chart) -> None:
    """All selectors use this release's labels, and the PodDisruptionBudget keeps one replica available."""
    rendered = chart.render()
    labels = {"app.kubernetes.io/name": "berth", "app.kubernetes.io/instance": "berth"}
    spec = rendered["Deployment"]["spec"]
    (spread,) = spec["template"]["spec"]["topologySpreadConstraints"]
    assert spread["labelSelector"] == {"matchLabels": labels}
    assert spec["strategy"]["rollingUpdate"]["maxUnavailable"] == 0
    budget = rendered.named("PodDisruptionBudget", "berth")
    assert budget["spec"] == {"minAvailable": 1, "selector": {"matchLabels": labels}}
    assert spec["selector"]["matchLabels"] == labels


def test_the_monitor_scrapes_as_the_server_asks(chart: Chart) -> None:
    """The ServiceMonitor uses TLS with the Service's DNS name, and sends the token."""
    (endpoint,) = chart.render(ALL).named("ServiceMonitor", "berth")["spec"]["endpoints"]
    assert endpoint["scheme"] == "https"
    assert endpoint["tlsConfig"]["serverName"] == "berth.placing.svc"
    assert endpoint["authorization"] == {"credentials": {"name": "scrapers", "key": "token"}}


@pytest.mark.parametrize(
    ("values", "want"),
    [
        pytest.param({"image": {"tga": "1"}}, "at '/image': additional properties 'tga' not allowed", id="unknown"),
        pytest.param({"tls": {"mode": "on"}}, "at '/tls/mode': value must be one of", id="no such mode"),
        pytest.param({"replicaCount": 0}, "at '/replicaCount': minimum: got 0, want 1", id="too few"),
        pytest.param({"image": {"digest": "sha256:1"}}, "at '/image/digest'", id="no digest"),
        pytest.param({"kinds": {"pod": {"mode": "on"}}}, "at '/kinds/pod/mode'", id="no such mode of Pods"),
        pytest.param({"kinds": {"run": {"mode": "read"}}}, "at '/kinds/run/mode'", id="no such mode of Runs"),
        pytest.param({"kinds": {"run": {"mode": "off"}, "pod": {"mode": "off"}}}, "are both off", id="no kind"),
        pytest.param(
            {"kinds": {"run": {"mode": "off"}}, "leaderElection": {"leaseName": "kruntimes-scheduler.kruntimes.com"}},
            "set leaderElection.leaseName to berth",
            id="the shared Lease without Runs",
        ),
        pytest.param(
            {"config": {"kinds": {"run": {"mode": "off"}}}}, "set the value kinds.run.mode", id="Runs in config"
        ),
        pytest.param({"routing": None}, "missing property 'routing'", id="a section without keys"),
        pytest.param({"tls": {"mode": "secret"}}, "tls.secretName: name the Secret", id="no Secret"),
        pytest.param({"tls": {"mode": "certManager"}}, "tls.certManager.issuerRef: name the issuer", id="no issuer"),
        pytest.param({"livenessProbe": {"period": 1}}, "at '/livenessProbe': additional", id="unknown in a probe"),
        pytest.param({"tls": {"clientCertificates": True}}, "tls.clientCertificates: the key", id="no CA for clients"),
        pytest.param({"preStopSleepSeconds": 40}, "terminationGracePeriodSeconds: must exceed", id="no time to stop"),
        pytest.param({"config": {"events": False}}, "config.events: the roles depend on it", id="past the roles"),
        pytest.param(
            {"config": {"kinds": {"pod": {"mode": "read"}}}}, "set the value kinds.pod.mode", id="nested past the roles"
        ),
        pytest.param({"extender": {"enabled": True}, "role": "reader"}, "extender.enabled: needs", id="a reader's"),
        pytest.param(
            {"config": {"extenderListen": "[::]:1"}}, "set the value extender.enabled", id="extender in config"
        ),
        pytest.param(
            {
                "extender": {"enabled": True},
                "auth": "none",
                "tls": {"mode": "secret", "secretName": "ours", "clientCertificates": True},
            },
            "every kubelet's certificate",
            id="the cluster's CA without RBAC",
        ),
        pytest.param({"auth": "none"}, "auth: none lets any client that reaches the port", id="open to all"),
        pytest.param(
            {"metrics": {"tls": True}, "tls": {"mode": "disabled"}}, "metrics.tls: needs a certificate", id="no TLS"
        ),
        pytest.param(ASKERS | {"tls": {"mode": "secret", "secretName": "s"}}, "tls.caBundle: ", id="askers, no CA"),
        pytest.param(ASKERS | {"tls": {"mode": "disabled"}}, "askers: ", id="askers without TLS"),
        pytest.param({"serviceAccount": {"create": False}}, "serviceAccount.name: name the account", id="no account"),
    ],
)
def test_wrong_values_are_refused_with_their_path(chart: Chart, values: Json, want: str) -> None:
    """Either the values schema or a template rejects them."""
    with pytest.raises(RefusedError) as caught:
        chart.render(values)
    assert want in str(caught.value)
