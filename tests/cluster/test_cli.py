"""`berth --cluster kubernetes` on real API servers, as users with different rights."""

import asyncio
import json
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest
import yaml

from berth.embedded import is_cluster_of
from testkit.cli import berth
from testkit.cluster.api import admin
from testkit.cluster.gates import workload_flags
from testkit.cluster.kruntimes import add_pod, alive, run_manifest
from testkit.cluster.listing_users import grant, kubeconfig_of
from testkit.cluster.processes import CRDS, running
from testkit.cluster.proxy import passing, proxying
from testkit.e2e.terminal import on_terminal
from testkit.objects.manifests import pod_manifest
from testkit.paths import ROOT

pytestmark = pytest.mark.cluster

PODS = "/api/v1/namespaces/{}/pods"
NO_FIT = "n1 comes nearest, with 1 cpu free."
EVERYTHING = ["*"]
ADMISSION = ["limitranges", "resourcequotas", "runtimeclasses", "priorityclasses"]
DEVICES = ["deviceclasses", "resourceslices", "devicetaintrules", "resourceclaims", "resourceclaimtemplates"]
STORAGE = ["storageclasses", "csidrivers", "csistoragecapacities", "volumeattachments", *DEVICES]
BUDGETS = ["poddisruptionbudgets"]
SPREAD = ["jobs", "services", "replicationcontrollers", "replicasets", "statefulsets", "daemonsets"]


def populate(cluster):
    """Pod shop/web does not fit, because a Pod of another namespace uses most of the only Node."""
    for name in ("shop", "other"):
        cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
    status = {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "10"}}
    node = cluster.call("POST", "/api/v1/nodes", {"metadata": {"name": "n1"}, "status": status})
    cluster.call("PUT", "/api/v1/nodes/n1", {**node, "spec": {}})  # admission taints a new Node
    cluster.call("POST", PODS.format("other"), pod_manifest("big", "3", nodeName="n1"))
    cluster.call("POST", PODS.format("shop"), pod_manifest("web", "2"))


def ask(line, kubeconfig):
    return berth(*line.split(), "--cluster", "kubernetes", KUBECONFIG=str(kubeconfig))


def audit_flags(folder):
    policy = {
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "rules": [{"level": "Metadata", "userGroups": ["system:serviceaccounts:shop"]}],
    }
    (folder / "policy.yaml").write_text(yaml.safe_dump(policy))
    return f"--audit-policy-file={folder / 'policy.yaml'}", f"--audit-log-path={folder / 'audit.log'}"


def audited(folder):
    return [json.loads(line) for line in (folder / "audit.log").read_text().splitlines()]


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    """An environment outside the checkout with the built wheel. It borrows the dependencies, to need no index."""
    home = tmp_path_factory.mktemp("wheel")
    python = [sys.executable, "-m"]
    subprocess.run([*python, "hatchling", "build", "-t", "wheel", "-d", home], cwd=ROOT, check=True)
    subprocess.run([*python, "venv", "--without-pip", home], check=True)
    install = ["uv", "pip", "install", "--offline", "--no-cache", "--no-deps", "--python", home / "bin" / "python"]
    subprocess.run([*python, *install, *home.glob("*.whl")], cwd=home, check=True)
    (packages,) = home.glob("lib/*/site-packages")
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    where = [home / "bin" / "python", "-c", "import berth, berth_server; print(berth.__file__, berth_server.__file__)"]
    files = subprocess.check_output(where, cwd=home, env={}, text=True).split()
    assert [Path(each).parents[1] for each in files] == [packages, packages]
    return home


@pytest.mark.parametrize("release", ["1.38", "1.34"])
def test_the_wheel_explains_a_pod_and_writes_nothing(bare_cluster_of, release, installed, tmp_path):
    cluster = bare_cluster_of(release, flags=audit_flags(tmp_path))
    populate(cluster)
    variables = {"HOME": str(tmp_path), "KUBECONFIG": kubeconfig_of(cluster, EVERYTHING)}
    for line in ("berth why pod/web --cluster kubernetes", "kubectl-berth why pod/web --context test"):
        done = subprocess.run(
            f"bin/{line}".split(), cwd=installed, env=variables, capture_output=True, text=True, check=False
        )
        assert (done.returncode, done.stderr) == (0, "")
        assert done.stdout.startswith("pod/web is Pending: it needs 2 cpu")
        assert NO_FIT in done.stdout
    events = [each for each in audited(tmp_path) if each["stage"] == "RequestReceived"]
    assert {each["verb"] for each in events} == {"get", "list"}
    assert [each for each in events if each["verb"] == "get" and "objectRef" in each] == []
    assert sum(each["requestURI"].startswith("/api/v1/pods?") for each in events) == 2, "each command lists once"

    # RBAC answers 403 for an API that does not exist, which must not be reported as a missing right.
    narrow = kubeconfig_of(
        cluster,
        ["pods", "nodes", "namespaces", "csinodes", "persistentvolumes", *STORAGE, *SPREAD, *BUDGETS, *ADMISSION],
        EVERYTHING,
    )
    assert "kruntimes" not in ask("top", narrow).stderr
    no_runs = "error: this cluster has no Runs: it does not serve runs.kruntimes.io; for a Pod, write pod/NAME\n"
    assert ask("why run/web", narrow).stderr == no_runs
    assert "there is no " in ask("why group/g", narrow).stderr


@pytest.fixture(scope="module")
def full(binaries, tmp_path_factory):
    """A cluster with kruntimes, and with groups in an older version only."""
    folder = tmp_path_factory.mktemp("full")
    flags = ("--runtime-config=scheduling.k8s.io/v1alpha3=true", workload_flags()[1], *audit_flags(folder))
    with running(binaries, folder, CRDS, flags=flags) as cluster:
        populate(cluster)
        group = {"metadata": {"name": "g"}, "spec": {"schedulingPolicy": {"gang": {"minCount": 2}}}}
        cluster.call("POST", "/apis/scheduling.k8s.io/v1alpha3/namespaces/shop/podgroups", group)
        for name in ("g-1", "g-2"):
            member = pod_manifest(name, "1", schedulerName="berth", schedulingGroup={"podGroupName": "g"})
            cluster.call("POST", PODS.format("shop"), member)
        cluster.call("POST", PODS.format("shop"), pod_manifest("ours", "1", schedulerName="berth"))

        async def add_runs():
            async with admin(cluster) as api:
                await add_pod(api, "shop", "runtime-1", {"runs": 1})
                await api.create(run_manifest("shop", "job"))

        asyncio.run(add_runs())
        yield cluster


@pytest.fixture
def cluster(full):
    """`full`, with a fresh heartbeat of its Runtime Pod."""
    path = f"{PODS.format('shop')}/runtime-1"
    stored = full.call("GET", path)
    full.call("PUT", f"{path}/status", {**stored, "status": {**stored["status"], **alive()}})
    return full


VERBS = {
    "why pod/web": NO_FIT,
    "why pod/ours": "no scheduler named berth has answered",
    "why job": "fits on runtime-1",
    "why group/g": "lacks 1 member",
    "explain pod/web": "InsufficientCPU",
    "describe node/n1": "big",
    "describe group/g": "gang of 2",
    "get pods -A": "big",
    "get groups": "PodGroup",
    "get pending": "pod/ours",
    "filter pod/web": "InsufficientCPU",
    "score job": "runtime-1",
    "plan job pod/ours --dry-run": "pod/ours: fits on n1",
    "simulate pod/web --add node/n1=1": "on n1-new-1",
    "preempt pod/web --dry-run --no-exit-code": "nothing runs with a priority below 0",
    "top": "nodes",
    "doctor": "ok       snapshot     complete",
    "version": "server: none",
    "dump - --no-redact": "web",
    "watch decisions": "",
}


@pytest.mark.parametrize(("line", "want"), VERBS.items(), ids=list(VERBS))
def test_every_read_only_verb_answers_without_a_write(cluster, line, want):
    result = ask(line, kubeconfig_of(cluster, EVERYTHING))
    assert result.exit_code == 0, result.stderr
    assert want in result.stdout
    assert "warning" not in result.stderr
    assert "not tried yet" not in result.stdout, "a snapshot does not know the real queue"
    assert {each["verb"] for each in audited(cluster.folder)} <= {"get", "list"}


FOR_PODS = [
    "pods",
    "nodes",
    "namespaces",
    "csinodes",
    "persistentvolumes",
    "persistentvolumeclaims",
    *STORAGE,
    *SPREAD,
    *BUDGETS,
    *ADMISSION,
]
GROUPS = ["podgroups", "compositepodgroups"]
RIGHTS = {
    "runs-do-not-matter-to-a-pod": (FOR_PODS + GROUPS, [], "why pod/web", NO_FIT, ""),
    "no-runs": (FOR_PODS, [], "why run/job", None, "error: you may not list runs.kruntimes.io"),
    "no-runs-in-an-overview": (FOR_PODS, [], "top", "nodes", "warning: what is shown of Runs may be wrong"),
    "no-groups": (FOR_PODS, [], "why group/g", None, "error: you may not list podgroups.scheduling.k8s.io"),
    "no-members": (GROUPS, [], "get groups", "PodGroup", "so the members of groups are not counted"),
    "no-volumes": (["pods", "nodes"], [], "explain pod/web", "Insuff", "so the volumes of Pods are not evaluated"),
    "only-what-the-pod-needs": (["pods", "nodes"], [], "why pod/web", NO_FIT, ""),
    "no-node-of-a-bound-pod": (["pods"], [], "why big -n other", "bound to n1", "not list nodes, so the answer leaves"),
    "a-typo-needs-no-nodes": ([], ["pods"], "why pod/typo", None, "there is no Pod typo"),
    "no-deployments": ([], ["pods", *SPREAD], "why deploy/typo", None, "may not list deployments.apps"),
    "no-nodes": (["pods"], [], "explain pod/web", None, "error: you may not list nodes: to compute the free resources"),
    "pods-of-one-namespace": (["nodes"], ["pods"], "why pod/web --exit-code", None, "pods outside namespace shop"),
    "namespace-is-enough-for-a-run": ([], EVERYTHING, "why run/job", "fits on runtime-1", "only in namespace shop"),
    "namespace-is-enough-for-a-list": ([], ["pods"], "get pods", "web", ""),
    "namespace-is-not-all": ([], ["pods"], "get pods -A", None, "error: you may not list pods"),
    "nothing": ([], [], "top", None, "error: you may not list nodes or pods"),
}


@pytest.mark.parametrize(("everywhere", "in_shop", "line", "answer", "said"), RIGHTS.values(), ids=RIGHTS)
def test_missing_rights_are_named(cluster, everywhere, in_shop, line, answer, said):
    result = ask(line, kubeconfig_of(cluster, everywhere, in_shop))
    assert said in result.stderr if said else result.stderr == ""
    if answer is None:
        assert (result.exit_code, result.stdout, result.stderr.count("\n")) == (1, "", 1)
    else:
        assert result.exit_code == 0
        assert answer in result.stdout


TENANT = {
    "gate": ({"schedulingGates": [{"name": "example.com/approved"}]}, "", "the scheduling gate example.com/approved"),
    "claim": ({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "gone"}}]}, "", "gone"),
    "device-claim": ({"resourceClaims": [{"name": "d", "resourceClaimName": "gone"}]}, "", "gone"),
    "its-scheduler": ({}, "0/9 nodes are available", "default-scheduler reports: 0/9 nodes are available"),
    "member": ({"schedulingGroup": {"podGroupName": "g"}}, "gang too large", "reports: gang too large"),
    "silence": ({}, "", "default-scheduler has not reported on it"),
}


@pytest.mark.parametrize("everywhere", [[], ["nodes"]], ids=["no-nodes", "nodes"])
@pytest.mark.parametrize(("spec", "reported", "want"), TENANT.values(), ids=TENANT)
def test_one_namespace_is_enough_for_what_it_shows(cluster, everywhere, spec, reported, want):
    path = f"{PODS.format('shop')}/own"
    stored = cluster.call("POST", PODS.format("shop"), pod_manifest("own", "1", **spec))
    try:
        if reported:
            condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": reported}
            cluster.call("PUT", f"{path}/status", {**stored, "status": {"phase": "Pending", "conditions": [condition]}})
        kubeconfig = kubeconfig_of(cluster, everywhere, EVERYTHING)
        one, overview = ask("why pod own", kubeconfig), ask("why", kubeconfig)
    finally:
        cluster.call("DELETE", path)
    assert (one.exit_code, overview.exit_code) == (0, 0), one.stderr + overview.stderr
    assert want in one.stdout.splitlines()[0]
    assert want in overview.stdout
    assert "would fit" not in one.stdout + overview.stdout
    assert "With those rights" in one.stderr


def test_as_reads_the_cluster_as_another_user(cluster):
    grant(cluster, {"kind": "User", "name": "dev"}, ["pods"], "shop")
    admin_config = cluster.kubeconfig()
    assert ask("get pods -n shop --as dev", admin_config).exit_code == 0
    assert "you may not list pods" in ask("get pods -A --as dev", admin_config).stderr


@pytest.mark.parametrize(("by", "want"), [("url", True), ("uid", True), ("neither", False)])
async def test_a_cluster_is_recognized_by_its_url_or_its_uid(cluster, by, want):
    kubeconfig = cluster.kubeconfig()
    url = yaml.safe_load(kubeconfig.read_text())["clusters"][0]["cluster"]["server"]
    uid = cluster.call("GET", "/api/v1/namespaces/kube-system")["metadata"]["uid"]
    known = {"api_server": url if by == "url" else "https://inside.invalid", "uid": uid if by == "uid" else "other"}
    assert await is_cluster_of(str(kubeconfig), "", **known) is want


def test_doctor_reports_the_rights_of_the_user(cluster):
    result = ask("doctor", kubeconfig_of(cluster, ["pods", "nodes"]))
    assert (result.exit_code, result.stderr) == (0, "")
    checks = {tuple(line.split()[:2]) for line in result.stdout.splitlines()}
    assert checks == {("ok", "connection"), ("warning", "snapshot")}
    assert "so the volumes of Pods are not evaluated" in result.stdout


def test_doctor_of_the_plugin_fails_without_a_server(cluster, monkeypatch):
    monkeypatch.setattr("berth.cli.connection.target._local_server", lambda _: "")
    result = berth("doctor", program="kubectl-berth", KUBECONFIG=str(kubeconfig_of(cluster, EVERYTHING)))
    checks = [line.split()[:2] for line in result.stdout.splitlines() if "->" not in line]
    assert (result.exit_code, checks) == (1, [["failed", "server"], ["ok", "connection"], ["ok", "snapshot"]])


def test_all_pages_are_read(cluster, monkeypatch):
    monkeypatch.setattr("berth_server.kube.snapshot.PAGE", 2)
    assert len(ask("get pods -A -o name", cluster.kubeconfig()).stdout.split()) == 6


def test_bad_credentials_are_one_error(cluster):
    path = cluster.kubeconfig()
    path.write_text(path.read_text().replace(cluster.tokens["admin"], "expired"))
    result = ask("get pods", path)
    assert (result.exit_code, result.stderr.count("\n")) == (1, 1)
    assert "401 Unauthorized" in result.stderr


@pytest.mark.parametrize(
    ("code", "retry_after", "times", "exit_code"),
    [(429, "1", 1, 0), (429, "0", 11, 1), (500, "", 1, 1)],
    ids=["throttled-once", "throttled-always", "failure"],
)
async def test_only_throttling_is_retried(cluster, code, retry_after, times, exit_code):
    async def refuse(exchange):
        await exchange.reply(code, {"message": "busy"}, retry_after=retry_after)

    async with proxying(cluster) as proxy:
        proxy.on(lambda request: request.is_list_of("pods"), refuse, times=times)
        result = await asyncio.to_thread(ask, "get pods", cluster.kubeconfig(server=proxy.url))
    assert result.exit_code == exit_code
    assert (f"cannot list pods: busy ({code})" in result.stderr) == bool(exit_code)


@pytest.mark.parametrize(("plural", "want_code"), [("jobs", 0), ("nodes", 1)], ids=["optional", "required"])
async def test_a_list_that_fails_is_named(cluster, plural, want_code):
    async def refuse(exchange):
        await exchange.reply(500, {"message": "damaged"})

    async with proxying(cluster) as proxy:
        proxy.always(lambda request: request.is_list_of(plural), refuse)
        result = await asyncio.to_thread(ask, "why -A", cluster.kubeconfig(server=proxy.url))
    assert result.exit_code == want_code
    assert f"cannot list {plural}" in result.stderr


async def test_a_terminal_shows_progress(cluster):
    shown = asyncio.Event()

    async def hold(exchange):
        await shown.wait()
        await passing(exchange)

    async with proxying(cluster) as proxy:
        proxy.on(lambda request: request.is_list_of("pods"), hold)
        line = f"why pod/web -n shop --timeout 60s --kubeconfig {cluster.kubeconfig(server=proxy.url)}"
        with on_terminal(line, server="") as screen:
            await asyncio.to_thread(screen.until, b"listing the cluster: ")
            shown.set()
            await asyncio.to_thread(screen.until, b"\r\x1b[Kpod/web is Pending")


def test_a_missing_class_is_a_no_only_for_a_user_who_may_list_classes(bare_cluster):
    populate(bare_cluster)
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    volumes = [{"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}}]
    pods = [pod_manifest("new", "1", runtimeClassName="sandbox"), pod_manifest("new", "1", volumes=volumes)]
    without_classes = ["pods", "nodes", "namespaces", "priorityclasses", "persistentvolumes", "persistentvolumeclaims"]
    line = ["simulate", "-f", "-", "-n", "shop", "--cluster", "kubernetes"]

    for rights, want in ((EVERYTHING, 3), (without_classes, 0)):
        kubeconfig = str(kubeconfig_of(bare_cluster, rights))
        results = [berth(*line, text=json.dumps({"kind": "Pod", **pod}), KUBECONFIG=kubeconfig) for pod in pods]
        assert [result.exit_code for result in results] == [want, want], [result.output for result in results]
