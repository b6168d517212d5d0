"""Real Helm adds the guard to a release of the last version, takes it away again, and tells who may not add it."""

import pytest

from berth_server.app.doctor import examine
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from testkit import release
from testkit.chart.installed import NAMESPACE, server_kubeconfig
from testkit.chart.rendering import CHART, RefusedError
from testkit.cluster.admission import CONFIGURATIONS
from testkit.cluster.processes import CRDS, install
from testkit.cluster.terminal import Terminal

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]
RBAC = "/apis/rbac.authorization.k8s.io/v1"
README = "examples/helm/kruntimes.yaml"


def webhooks_of(cluster):
    return [webhook["name"] for each in cluster.call("GET", CONFIGURATIONS)["items"] for webhook in each["webhooks"]]


@pytest.mark.parametrize("values", [[], [README]], ids=["plain", "the values of the README"])
def test_the_last_release_upgrades_and_rolls_back(new_cluster, chart, tmp_path, values):
    cluster = new_cluster()
    release.export(tmp_path, "charts/berth", README)
    where = ["--namespace", "kruntimes-system", "--kubeconfig", str(cluster.kubeconfig())]
    old_values = [f"--values={tmp_path / file}" for file in values]
    chart.run(["install", "berth", str(tmp_path / "charts/berth"), "--create-namespace", *old_values, *where])
    before = webhooks_of(cluster)

    notes = chart.run(["upgrade", "berth", str(CHART), "--reset-then-reuse-values", *where])
    assert "Drains wait up to 10m, and rollouts up to 1h" in notes
    assert "evictions-0.guard.berth.dev" in webhooks_of(cluster)

    chart.run(["rollback", "berth", *where])
    assert webhooks_of(cluster) == before


async def test_doctor_names_the_right_that_the_roles_of_0_12_0_lack(new_cluster, chart, tmp_path):
    cluster = new_cluster()
    release.export(tmp_path, "charts/berth", commit="2be7dc8d")
    chart.install(cluster.kubeconfig(), NAMESPACE, folder=tmp_path / "charts/berth")
    settings = Settings(kubeconfig=server_kubeconfig(cluster, tmp_path), lease_namespace=NAMESPACE)
    findings = [each async for each in examine(settings, Config()) if each.check == "rights"]
    lacking = [(each.state.value, each.says.partition(" of ")[0]) for each in findings if each.state.value != "ok"]
    assert lacking == [("warning", "may not list workflowruns"), ("warning", "may not watch workflowruns")]


def test_an_installer_without_rights_on_webhooks_is_told_what_to_set(new_cluster, chart):
    cluster = new_cluster()
    groups = ["", "apps", "policy", "batch", "rbac.authorization.k8s.io", "flowcontrol.apiserver.k8s.io"]
    policies = ["validatingadmissionpolicies", "validatingadmissionpolicybindings"]
    rules = [
        {"apiGroups": groups, "resources": ["*"], "verbs": ["*"]},
        {"apiGroups": ["admissionregistration.k8s.io"], "resources": policies, "verbs": ["*"]},
    ]
    metadata = {"name": "installer"}
    cluster.call("POST", f"{RBAC}/clusterroles", {"metadata": metadata, "rules": rules})
    binding = {"roleRef": {"kind": "ClusterRole", **metadata}, "subjects": [{"kind": "User", **metadata}]}
    cluster.call("POST", f"{RBAC}/clusterrolebindings", {"metadata": metadata, **binding})

    install = ["install", "berth", str(CHART), "--kubeconfig", str(cluster.kubeconfig()), "--kube-as-user=installer"]
    with pytest.raises(RefusedError, match=r"If you may not create admission webhooks, set guard\.enabled=false"):
        chart.run(install)
    assert "STATUS: deployed" in chart.run([*install, "--set=guard.enabled=false"])


def test_an_uninstall_needs_no_namespace(new_cluster, chart):
    cluster = new_cluster()
    cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": "gone"}})
    values = {"namespaceOverride": "gone", "leaderElection": {"leaseName": "other"}}  # so the Lease has no hook
    chart.install(cluster.kubeconfig(), "default", values)
    assert webhooks_of(cluster)
    cluster.call("DELETE", "/api/v1/namespaces/gone")
    chart.run(["uninstall", "berth", "--kubeconfig", str(cluster.kubeconfig())])
    assert not webhooks_of(cluster)
    assert "berth" not in str(cluster.call("GET", f"{RBAC}/clusterroles"))


def test_a_release_has_the_same_guard_before_and_after_kruntimes(bare_cluster, chart, tmp_path):
    """0.13.0 had none before. So a rollback that changed no value could remove the guard, and its released Pods."""
    release.export(tmp_path, "charts/berth")
    where = ["--kubeconfig", str(bare_cluster.kubeconfig())]
    chart.run(["install", "berth", str(tmp_path / "charts/berth"), *where])
    upgrade = ["upgrade", "berth", str(CHART), "--reset-then-reuse-values", *where]
    chart.run(upgrade)
    (before,) = bare_cluster.call("GET", CONFIGURATIONS)["items"]

    for crd in CRDS.glob("*.yaml"):
        install(bare_cluster, crd)
    assert "scheduler.replicas=0" in chart.run(upgrade)
    chart.run(["rollback", "berth", *where])
    assert bare_cluster.call("GET", CONFIGURATIONS)["items"] == [before]

    chart.run(["rollback", "berth", "1", *where])
    assert not webhooks_of(bare_cluster)


@pytest.mark.parametrize(
    ("values", "want_state"),
    [
        pytest.param({}, "failed", id="a guard without Pods"),
        pytest.param({"guard": {"enabled": False}}, "ok", id="turned off"),
        pytest.param({"rbac": {"create": False}}, "ok", id="auto would not install it"),
    ],
)
async def test_doctor_finds_the_guard_of_rendered_manifests(new_cluster, chart, tmp_path, values, want_state):
    cluster = new_cluster()
    (tmp_path / "all.yaml").write_text(chart.render(values, "default", operator=False).text)
    await Terminal(cluster, tmp_path).output(f"kubectl apply -f {tmp_path}/all.yaml")
    settings = Settings(kubeconfig=str(cluster.kubeconfig()))
    states = [each.state.value async for each in examine(settings, Config()) if each.check == "guard"]
    assert states == [want_state]
