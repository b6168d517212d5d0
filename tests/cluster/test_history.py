"""`berth history` on a real API server, as a user with rights in one namespace."""

import json
import subprocess

import pytest

from berth_server.kube import snapshot
from testkit.chart import binaries as chart_binaries
from testkit.cli import berth
from testkit.cluster.listing_users import kubeconfig_of
from testkit.cluster.processes import CRDS, running
from testkit.history.objects import TEAM, UID, past_run, past_step, past_workflow, pods
from testkit.kruntimes import manifests
from testkit.kruntimes.real_api import install_controller_crds

pytestmark = pytest.mark.cluster

LISTS = ["runs", "workflowruns", "pods"]


def create(cluster, namespace, thing):
    """The API server sets the creation time, so each Run seems to have started at once."""
    api = "/api/v1" if thing["kind"] == "Pod" else f"/apis/{thing['apiVersion']}"
    path = f"{api}/namespaces/{namespace}/{thing['kind'].lower()}s"
    metadata = {key: thing["metadata"].get(key) for key in ("name", "labels", "annotations")}
    created = cluster.call("POST", path, thing | {"metadata": metadata})
    return cluster.call("PUT", f"{path}/{metadata['name']}/status", created | {"status": thing["status"]})


@pytest.fixture(scope="module")
def cluster(binaries, tmp_path_factory):
    with running(binaries, tmp_path_factory.mktemp("history"), CRDS) as started:
        install_controller_crds(started)
        for namespace in ("shop", "other"):
            started.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
        workflow = past_workflow("ci", 0, labels={TEAM: "web"}, build={"phase": "Succeeded"})
        uid = create(started, "shop", workflow | {"spec": {"jobs": {"build": manifests.job(1)}}})["metadata"]["uid"]
        step = past_step("ci", "build", 0, 0, 3600)
        step["metadata"]["labels"][UID] = uid
        pod = pods(1, slots=8)[0] | {"spec": {"containers": [{"name": "main", "image": "py"}]}}
        for thing in (step, pod, *(past_run(f"r{number}", 0, 0, 1800, team="data") for number in range(7))):
            create(started, "shop", thing)
        create(started, "other", past_run("secret", 0, 0, 60))
        yield started


def ask(kubeconfig, *arguments):
    return berth("history", *arguments, KUBECONFIG=str(kubeconfig))


def test_a_role_for_one_namespace_reads_all_pages(cluster, monkeypatch):
    monkeypatch.setattr(snapshot, "PAGE", 3)
    result = ask(kubeconfig_of(cluster, in_shop=LISTS), "--pods=1", "--output=json")
    assert (result.exit_code, result.stderr) == (0, "")
    report = json.loads(result.stdout)
    assert [(team["team"], team["jobs"], team["slotHours"]) for team in report["recorded"]["teams"]] == [
        ("data", 7, 3.5),
        ("web", 1, 1),
    ]
    assert (report["slotsOfPod"], report["replays"][0]["within"], report["gaps"]) == (8, 1, [])


@pytest.mark.parametrize(
    ("rights", "arguments", "want"),
    [
        pytest.param(LISTS, ["-A"], "may not list runs in all namespaces; name yours with -n", id="all namespaces"),
        pytest.param(LISTS, ["-n", "other"], "may not list runs in the namespace other", id="another namespace"),
        pytest.param(["runs"], [], "lacks the WorkflowRuns of 1 job", id="only Runs"),
    ],
)
def test_a_missing_right_is_named(cluster, rights, arguments, want):
    assert want in ask(kubeconfig_of(cluster, in_shop=rights), *arguments).output


def test_an_administrator_sees_all_namespaces(cluster):
    titles = [line for line in ask(cluster.kubeconfig(), "-A").stdout.splitlines() if line.startswith("Runtime ")]
    assert [title.partition(",")[0] for title in titles] == ["Runtime other/py", "Runtime shop/py"]


def test_a_cluster_without_kruntimes(bare_cluster):
    assert "the cluster has no Runs of kruntimes" in ask(bare_cluster.kubeconfig()).stderr


def test_the_watch_of_kubectl_shows_when_a_run_was_deleted(cluster):
    cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": "watched"}})
    create(cluster, "watched", past_run("withdrawn", 0))
    command = [chart_binaries.obtain().kubectl, f"--kubeconfig={cluster.kubeconfig()}", "-nwatched", "get", "runs"]
    with subprocess.Popen([*command, "-w", "-ojson"], stdout=subprocess.PIPE, text=True) as watch:
        try:
            listed = [*iter(watch.stdout.readline, "}\n"), "}\n"]
            cluster.call("DELETE", "/apis/kruntimes.io/v1alpha1/namespaces/watched/runs/withdrawn")
            deleted = [*iter(watch.stdout.readline, "}\n"), "}\n"]
        finally:
            watch.kill()
    for lines, want_unfinished in ((listed, True), (listed + deleted, False)):
        output = berth("history", "--cluster=-", text="".join(lines)).stdout
        assert "1 job (1 Run)" in output
        assert ("had not ended" in output) == want_unfinished
