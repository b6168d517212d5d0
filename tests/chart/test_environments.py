"""The chart on different clusters, as a subchart, and in an upgrade."""

import shutil

import pytest
import yaml

from berth_server.kube.memory.edits import merge_patch
from testkit import release
from testkit.chart.rendering import CHART
from testkit.files.markdown import examples

KRUNTIMES = ("kruntimes.io/v1alpha1", "kruntimes.io/v1alpha1/Run")
OPENSHIFT = ("security.openshift.io/v1",)
IDS = {"runAsUser": 65532, "runAsGroup": 65532, "fsGroup": 65532}


@pytest.mark.parametrize(
    ("apis", "run", "pod", "want"),
    [
        pytest.param((), "auto", "auto", "read", id="no kruntimes"),
        pytest.param(KRUNTIMES, "auto", "auto", "off", id="kruntimes"),
        pytest.param(KRUNTIMES[:1], "auto", "auto", "off", id="helm template with the group"),
        pytest.param(KRUNTIMES[1:], "auto", "auto", "off", id="helm template with the kind"),
        pytest.param(KRUNTIMES, "schedule", "auto", "off", id="Runs required"),
        pytest.param(KRUNTIMES, "off", "auto", "read", id="Runs off"),
        pytest.param((), "auto", "off", "off", id="explicitly off"),
        pytest.param(KRUNTIMES, "auto", "schedule", "schedule", id="explicitly on"),
    ],
)
def test_the_pod_mode_follows_the_cluster(chart, apis, run, pod, want):
    """The configuration, the ClusterRole and the test Pod all use the same mode."""
    values = {"kinds": {"run": {"mode": run}, "pod": {"mode": pod}}, "acceptSharedNodes": True}
    rendered = chart.render(values, apis=apis)
    kinds = yaml.safe_load(rendered.config)["kinds"]
    assert kinds["pod"]["mode"] == want
    assert kinds.get("run") == (None if run == "auto" else {"mode": run})
    rights = rendered.rights("ClusterRole", "berth")
    assert (("", "namespaces", "list") in rights) == (want != "off")
    assert (("", "pods/binding", "create") in rights) == (want == "schedule")
    assert any(group == "kruntimes.io" for group, _, _ in rights) == (run != "off")
    assert ("kind: Run" if want == "off" else "kind: Pod") in rendered["Pod"]["spec"]["containers"][0]["command"][-1]


@pytest.mark.parametrize(
    ("apis", "values", "want"),
    [
        pytest.param((), {}, IDS, id="Kubernetes"),
        pytest.param(OPENSHIFT, {}, {}, id="OpenShift detected"),
        pytest.param((), {"openshift": True}, {}, id="OpenShift declared"),
        pytest.param(OPENSHIFT, {"openshift": False}, IDS, id="detection off"),
        pytest.param(OPENSHIFT, {"podSecurityContext": {"fsGroup": 1000680000}}, {"fsGroup": 1000680000}, id="own ID"),
        pytest.param((), {"podSecurityContext": dict.fromkeys(IDS)}, {}, id="IDs set to null"),
    ],
)
def test_fixed_ids(chart, apis, values, want):
    """Both Pods stay restricted, and the server can read its Secrets with or without an fsGroup."""
    rendered = chart.render(values | {"metrics": {"tokenSecretName": "t"}}, apis=apis)
    server = rendered["Deployment"]["spec"]["template"]["spec"]
    for spec in (server, rendered["Pod"]["spec"]):
        assert spec["securityContext"] == {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}} | want
    modes = [each["secret"]["defaultMode"] for each in server["volumes"] if "secret" in each]
    assert modes == [0o440 if "fsGroup" in want else 0o444] * 2


@pytest.mark.parametrize(("version", "want"), [("1.27.0", "v1beta3"), ("1.28.9-eks-1", "v1beta3"), ("1.29.0", "v1")])
def test_the_flow_schema_has_a_served_version(chart, version, want):
    rendered = chart.render(flags=["--kube-version", version])
    assert rendered["FlowSchema"]["apiVersion"] == f"flowcontrol.apiserver.k8s.io/{want}"


@pytest.mark.parametrize("alias", ["berth", "myScheduler"])
def test_as_a_subchart(chart, tmp_path, alias):
    """It accepts the parent's `global`, and `enabled` switches it off."""
    shutil.copytree(CHART, tmp_path / "charts" / "berth")
    (printed,) = yaml.safe_load(*examples("tasks/install", "yaml"))["dependencies"]
    dependency = printed | {"alias": alias, "condition": printed["condition"].replace("berth", alias)}
    parent = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": [dependency]}
    (tmp_path / "Chart.yaml").write_text(yaml.safe_dump(parent))
    rendered = chart.render({"global": {"team": "a"}, alias: {"enabled": True, "replicaCount": 3}}, folder=tmp_path)
    assert rendered.kinds == chart.render().kinds
    assert rendered["Deployment"]["spec"]["replicas"] == 3
    assert all(each["metadata"]["name"].islower() for each in rendered.objects)
    assert chart.render({alias: {"enabled": False}}, folder=tmp_path).objects == []


@pytest.mark.parametrize("apis", [pytest.param(KRUNTIMES, id="kruntimes"), pytest.param(OPENSHIFT, id="OpenShift")])
def test_an_upgrade_that_reuses_the_released_values(chart, tmp_path, apis):
    """`--reuse-values` replaces the chart's values.yaml. The keys that are new since then act as their defaults."""
    release.export(tmp_path, "charts/berth/values.yaml")
    released = tmp_path / "charts/berth/values.yaml"
    folder = shutil.copytree(CHART, tmp_path / "berth")
    shutil.copy(released, folder)
    values = {"tls": {"mode": "secret", "secretName": "ours"}}
    reused = chart.render(values, apis=apis, folder=folder)
    assert reused.objects == chart.render(merge_patch(yaml.safe_load(released.read_text()), values), apis=apis).objects
