"""The chart's policy for rescued Runs, on a real API server and with tokens that are bound to Pods."""

import asyncio
import json
import secrets
from datetime import UTC, datetime

import pytest

from berth_server.api.ports import KubeError
from berth_server.app.doctor import examine
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.kinds.run.item import item_of
from berth_server.kinds.run.writes import RunWrites
from testkit.builders import candidate, decoded
from testkit.chart.rendering import CHART, RefusedError
from testkit.cluster.api import admin, connected
from testkit.cluster.kruntimes import run_manifest
from testkit.cluster.processes import CRDS, running

pytestmark = pytest.mark.cluster
VALUES = {}
RBAC = "/apis/rbac.authorization.k8s.io/v1"
PODS = {
    "a": ("default", "a"),
    "b": ("default", "b"),
    "controller": ("default", "controller"),
    "a elsewhere": ("x", "a"),
}


@pytest.fixture(scope="module")
def cluster(binaries, chart, tmp_path_factory):
    """All Pods of a namespace have the same account, which may do anything."""
    with running(binaries, tmp_path_factory.mktemp("rescue"), CRDS) as started:
        chart.install(started.kubeconfig(), "x", VALUES)
        binding = {
            "metadata": {"name": "all"},
            "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "Group", "name": "system:serviceaccounts"}],
        }
        started.call("POST", f"{RBAC}/clusterrolebindings", binding)
        for namespace in ("default", "x"):
            started.call("POST", f"/api/v1/namespaces/{namespace}/serviceaccounts", {"metadata": {"name": "any"}})
        for writer, (namespace, name) in PODS.items():
            spec = {"serviceAccountName": "any", "containers": [{"name": "c", "image": "c"}]}
            started.call("POST", f"/api/v1/namespaces/{namespace}/pods", {"metadata": {"name": name}, "spec": spec})
            started.tokens[writer] = token(started, namespace, boundObjectRef={"kind": "Pod", "name": name})
        started.tokens["unbound"] = token(started, "default")
        yield started


def token(cluster, namespace, **spec):
    path = f"/api/v1/namespaces/{namespace}/serviceaccounts/any/token"
    return cluster.call("POST", path, {"spec": spec})["status"]["token"]


async def run_after(cluster, history):
    """Create a Run, and send Berth's writes: a Pod's name assigns it, and `-` takes it back. `r` is a retry."""
    name = f"r{secrets.token_hex(4)}"
    async with admin(cluster) as api:
        stored = await api.create(run_manifest("default", name))
        for step in history.replace("r", ""):
            item = item_of(decoded(stored), monotonic=0)
            writes = RunWrites()
            write = writes.unassigned(item, "Lost", "lost") if step == "-" else writes.assignment(item, candidate(step))
            by_type = {each["type"]: each for each in json.loads(item.conditions or "[]")}
            for each in write.conditions:
                by_type[each.type] = {key: getattr(each, key) for key in ("type", "status", "reason", "message")}
                by_type[each.type]["lastTransitionTime"] = f"{datetime.now(UTC):%FT%TZ}"
            status = {**write.status, "conditions": list(by_type.values())}
            stored = await api.patch("Run", "default", name, {"status": status})
        if history.endswith("r"):
            await api.patch("Run", "default", name, {"status": {"phase": "Pending", "assignedPod": None}})
    return name


async def is_refused(cluster, writer, name, *, status=True):
    patch = {"status": {"phase": "Failed"}} if status else {"metadata": {"finalizers": ["example.com/cleanup"]}}
    async with connected(cluster.kubeconfig(writer)) as api:
        try:
            await api.patch("Run", "default", name, patch, status=status)
        except KubeError as error:
            if "taken this Run back" not in str(error):
                raise
            return True
    return False


@pytest.mark.parametrize(
    ("history", "want_refused"),
    [
        pytest.param("a-b", ["a"], id="rescued"),
        pytest.param("a-", ["a"], id="not placed again yet"),
        pytest.param("a-b-c", ["a", "b"], id="rescued twice"),
        pytest.param("", [], id="never assigned"),
        pytest.param("b", [], id="never taken back"),
        pytest.param("a-a", [], id="back on the same Pod"),
        pytest.param("a-ar", [], id="retried from there"),
        pytest.param("a-b-a", ["b"], id="back on the first of two"),
    ],
)
@pytest.mark.parametrize("status", [True, False], ids=["status", "finalizers"])
async def test_only_a_former_pod_is_refused(cluster, history, status, want_refused):
    rescued = await run_after(cluster, "a-b")
    async with asyncio.timeout(60):
        while not await is_refused(cluster, "a", rescued):  # the API server needs a moment to load the policy
            await asyncio.sleep(0.2)
    name = await run_after(cluster, history)
    writers = [*PODS, "unbound", "admin"]
    assert [writer for writer in writers if await is_refused(cluster, writer, name, status=status)] == want_refused


async def rescue_findings(cluster, **settings):
    findings = examine(Settings(kubeconfig=str(cluster.kubeconfig()), **settings), Config())
    return [finding.state.name async for finding in findings if finding.check == "rescue"]


async def test_doctor_states_the_risk_only_without_the_policy(cluster, shared_cluster):
    assert await rescue_findings(cluster) == ["OK"]
    assert await rescue_findings(shared_cluster) == ["WARNING"]
    assert await rescue_findings(shared_cluster, rescue_scheduled=False) == []


async def test_doctor_names_the_right_without_which_it_cannot_look(shared_cluster):
    accounts = "/api/v1/namespaces/kube-public/serviceaccounts"
    shared_cluster.call("POST", accounts, {"metadata": {"name": "any"}})
    shared_cluster.tokens["rightless"] = token(shared_cluster, "kube-public")
    findings = examine(Settings(kubeconfig=str(shared_cluster.kubeconfig("rightless"))), Config())
    (said,) = [str(finding) async for finding in findings if finding.check == "rescue"]
    assert "may not list validatingadmissionpolicybindings" in said
    assert "found no policy" not in said


def test_the_notes_of_a_plain_install_have_no_warning(shared_cluster, chart):
    flags = ["--dry-run=server", "--kubeconfig", str(shared_cluster.kubeconfig())]
    notes = chart.run(["install", "plain", str(CHART), *flags]).split("\nNOTES:\n")[1]
    assert "places no Run while the scheduler of kruntimes" in notes
    assert "WARNING" not in notes
    assert "policy" not in notes


def test_an_installer_without_rights_on_policies_is_told_what_to_set(cluster, chart):
    groups = ["", "apps", "policy", "batch", "rbac.authorization.k8s.io", "flowcontrol.apiserver.k8s.io"]
    role = {"metadata": {"name": "installer"}, "rules": [{"apiGroups": groups, "resources": ["*"], "verbs": ["*"]}]}
    cluster.call("POST", f"{RBAC}/clusterroles", role)
    subjects = [{"kind": "User", "name": "installer"}]
    binding = {"metadata": role["metadata"], "roleRef": {"kind": "ClusterRole", "name": "installer"}}
    cluster.call("POST", f"{RBAC}/clusterrolebindings", {**binding, "subjects": subjects})
    install = ["install", "limited", str(CHART), "--kubeconfig", str(cluster.kubeconfig()), "--kube-as-user=installer"]
    with pytest.raises(RefusedError, match=r"set rescuePolicy\.enabled=false"):
        chart.run(install)
    assert "STATUS: deployed" in chart.run([*install, "--set=rescuePolicy.enabled=false"])


@pytest.mark.parametrize(
    ("kind", "plural"),
    [
        pytest.param("ValidatingAdmissionPolicy", "validatingadmissionpolicies", id="policy"),
        pytest.param("ValidatingAdmissionPolicyBinding", "validatingadmissionpolicybindings", id="binding"),
    ],
)
def test_the_api_server_defaults_no_field(cluster, chart, kind, plural):
    rendered = chart.render(VALUES).named(kind, "berth-rescue")
    stored = cluster.call("GET", f"/apis/{rendered['apiVersion']}/{plural}/{rendered['metadata']['name']}")
    assert stored["spec"] == rendered["spec"]


@pytest.mark.parametrize(
    "options", [{"flags": ["--kube-version=1.29.0"]}, {"apis": ["v1/Pod"]}], ids=["too old", "turned off"]
)
def test_a_cluster_without_policies_gets_none(chart, options):
    assert "ValidatingAdmissionPolicy" in chart.render(VALUES).kinds
    assert "ValidatingAdmissionPolicy" not in chart.render(VALUES, **options).kinds
