"""Real Helm adds the guard to a release of the last version, takes it away again, and tells who may not add it."""

import pytest

from testkit import release
from testkit.chart.rendering import CHART, RefusedError
from testkit.cluster.admission import CONFIGURATIONS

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
