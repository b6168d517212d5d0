"""Everyday causes that only an Event names, with kube-scheduler and the controllers, on Nodes of the lived-in cluster.

The controllers write their own Events. Those of kubelets, provisioners and autoscalers are written by the test.
"""

import asyncio
import subprocess
import sys
from datetime import UTC, datetime
from functools import partial
from random import Random
from typing import NamedTuple

import pytest

from berth_server.api.explanation import ExplainRequest
from berth_server.api.requests import ExistingItem
from berth_server.app.embedded.hosting import listening
from berth_server.auth.authorizing_inspection import AuthorizingInspection
from berth_server.auth.callers import Caller, calling
from berth_server.config.file import Config, PodsConfig
from berth_server.kube import lookup
from berth_server.objects.access import API_GROUP, User
from testkit.cli import berth
from testkit.cluster.berth import built, serving
from testkit.cluster.controllers import WORKLOADS, controlling
from testkit.cluster.describe import unexplained_warnings
from testkit.cluster.gates import admission_flags
from testkit.cluster.kube_scheduler import scheduling
from testkit.cluster.processes import running
from testkit.explaining import reports
from testkit.lived_in.nodes import Node
from testkit.objects.volumes import mounts, waiting_claim
from testkit.pods import class_json, pod_json

pytestmark = pytest.mark.cluster

NODES = [Node.drawn(number, Random(number)) for number in (1, 2, 3)]
pod = partial(pod_json, "p", scheduler="default-scheduler")
CREATING, LARGE = pod(on=NODES[0].name, phase="Pending", status=reports.waiting()), pod(cpu="90")
RBAC = "rbac.authorization.k8s.io"


def workload(kind):
    template = {"metadata": {"labels": {"app": "web"}}, "spec": pod()["spec"]}
    version, spec = "apps/v1", {"selector": {"matchLabels": {"app": "web"}}}
    if kind == "Job":
        version, spec, template["spec"]["restartPolicy"] = "batch/v1", {}, "Never"
    return {"apiVersion": version, "kind": kind, "metadata": {"name": "web"}, "spec": spec | {"template": template}}


class Case(NamedTuple):
    objects: list
    said: reports.Said | None
    """An Event about the first object. Without one, the namespace enforces Pod Security."""
    want_cause: str
    subject: str = "pod/p"


CASES = {
    "secret": Case([CREATING], reports.NO_SECRET, "ContainerCreating"),
    "attached-elsewhere": Case([CREATING], reports.ATTACHED_ELSEWHERE, "ContainerCreating"),
    "no-addresses": Case([CREATING], reports.NO_ADDRESS, "ContainerCreating"),
    "unknown-program": Case([CREATING], reports.UNKNOWN, "ContainerCreating"),
    "provisioner": Case([waiting_claim("data"), pod(volumes=mounts("data"))], reports.NO_DISK, "has not created"),
    "karpenter-adds": Case([LARGE], reports.NOMINATED, "a Node is coming"),
    "karpenter-refuses": Case([LARGE], reports.NO_INSTANCE, "90 cpu"),
    "scale-up": Case([LARGE], reports.SCALE_UP, "a Node is coming"),
    "group-at-maximum": Case([LARGE], reports.AT_MAXIMUM, "90 cpu"),
    **{
        f"pod-security-{kind.lower()}": Case([workload(kind)], None, "violates PodSecurity", f"{kind}/web")
        for kind in ("Deployment", "StatefulSet", "DaemonSet", "Job")
    },
}


@pytest.fixture(scope="module")
def cluster(binaries, tmp_path_factory):
    folder = tmp_path_factory.mktemp("why-events")
    with (
        running(binaries, folder, folder / "none", flags=admission_flags("ServiceAccount")) as cluster,
        controlling(cluster, *WORKLOADS, "persistentvolume-binder"),
        scheduling(binaries.scheduler, cluster, folder, profiles=[]),
    ):
        for thing in (class_json(), *(node.objects(Random(0))[0] for node in NODES)):
            create(cluster, "", thing)
        yield cluster


def create(cluster, namespace, thing):
    version, plural = thing["apiVersion"], thing["kind"].lower() + ("es" if thing["kind"].endswith("s") else "s")
    path = f"/{'apis' if '/' in version else 'api'}/{version}{namespace and f'/namespaces/{namespace}'}/{plural}"
    metadata = {key: value for key, value in thing["metadata"].items() if key in ("name", "labels")}
    made = cluster.call("POST", path, thing | {"metadata": metadata})
    if thing is CREATING:
        cluster.call("PUT", f"{path}/p/status", made | {"status": made["status"] | thing["status"]})
    return made


def say(cluster, about, said):
    now = datetime.now(UTC).isoformat(timespec="seconds")
    create(cluster, about["metadata"]["namespace"], reports.event_json(about, said, lastTimestamp=now))


def staged(cluster, namespace, case):
    """Create the case, and return a function that runs `berth why` on it without a server."""
    labels = {} if case.said else {"pod-security.kubernetes.io/enforce": "restricted"}
    cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace, "labels": labels}})
    first, *_ = [create(cluster, namespace, thing) for thing in case.objects]
    if case.said:
        say(cluster, first, case.said)
    flags = "-n", namespace, "--cluster", "kubernetes", "--kubeconfig", str(cluster.kubeconfig())
    return lambda *arguments: berth("why", *arguments, *flags).stdout


@pytest.mark.parametrize("name", CASES)
def test_the_answer_has_all_that_describe_has(cluster, name):
    case = CASES[name]
    why = staged(cluster, name, case)
    # A controller may write its Event after its status.
    want_words = case.said.message if case.said else "seccompProfile.type"
    lead = 1 if case.subject.startswith("pod/") else 3  # the counts and the state of a workload come first
    cluster.apiserver.wait_until(
        lambda: want_words in (text := why(case.subject)) and case.want_cause in "".join(text.splitlines()[:lead])
    )
    assert unexplained_warnings(cluster, name, case.subject, why) == []
    if case.said:
        overview = why()
        assert want_words in overview
        assert "kubectl describe" not in overview


def test_a_crowded_namespace_and_a_predecessor_change_nothing(cluster, monkeypatch):
    why = staged(cluster, "crowded", CASES["secret"])
    cluster.call("DELETE", "/api/v1/namespaces/crowded/pods/p?gracePeriodSeconds=0")
    say(cluster, create(cluster, "crowded", CREATING), reports.UNKNOWN)
    other = create(cluster, "crowded", pod_json("a"))
    for _ in range(5):
        say(cluster, other, reports.NO_ADDRESS)
    monkeypatch.setattr(lookup, "_PAGE", 4)
    text = why("pod/p")
    assert (reports.UNKNOWN.message in text, text.count(" warns "), "left out" in text) == (True, 1, False)


@pytest.mark.parametrize("may_list", [True, False], ids=["with-events", "without"])
async def test_a_user_of_one_namespace_sees_what_it_may_list_with_and_without_a_server(cluster, may_list):
    name = f"tenant-{may_list}".lower()
    why = staged(cluster, name, CASES["karpenter-adds"])
    resources = ["pods", "placements", *["events"] * may_list]
    named = {"apiVersion": f"{RBAC}/v1", "metadata": {"name": name}}
    rule = {"apiGroups": ["", API_GROUP], "resources": resources, "verbs": ["get", "list"]}
    binding = {"roleRef": {"kind": "Role", "name": name}, "subjects": [{"kind": "User", "name": name}]}
    create(cluster, name, named | {"kind": "Role", "rules": [rule]})
    create(cluster, name, named | {"kind": "RoleBinding"} | binding)
    config = Config(pods=PodsConfig(mode="read"))
    async with serving(cluster.kubeconfig(), driven=False, config=config, auth="kubernetes") as server:
        calling.set(Caller(name, User(name)))
        inspection = AuthorizingInspection(server.inspector, server.parts.access.authorizer)
        answer = await inspection.explain(ExplainRequest(ExistingItem("Pod", name, "p")))
    for text in (str(answer), await asyncio.to_thread(why, "pod/p", "--as", name)):
        assert ("a Node is coming" in text, "nodeclaim/big-1" in text) == (may_list, may_list)
        assert text.count("may not list events") == (not may_list)


async def test_an_unknown_gang_is_not_blamed_on_the_configuration(cluster):
    async with (
        built(cluster.kubeconfig(), Config(pods=PodsConfig(mode="read"))) as server,
        listening(server.parts) as rpc,
    ):
        await server.service.start()
        await rpc.set_synced(synced=True)
        result = await asyncio.to_thread(berth, "why", "group/g", "--server", str(rpc.addresses[0]))
        await server.service.stop()
    assert "there is no group default/g: no Pod has a label that declares it" in result.stderr


@pytest.mark.parametrize(
    ("namespace", "case", "loads_it"),
    [
        pytest.param("placed", CASES["secret"], False, id="placed"),
        pytest.param("mistyped", CASES["secret"]._replace(subject="pod/typo"), False, id="mistyped"),
        pytest.param("waiting", CASES["scale-up"], True, id="waiting"),
    ],
)
def test_only_a_pod_that_waits_loads_the_scheduler(cluster, namespace, case, loads_it):
    staged(cluster, namespace, case)
    program = "import atexit, sys; from berth.cli import main; atexit.register(lambda: print(*sys.modules)); main()"
    words = "why", case.subject, "-n", namespace, "--cluster=kubernetes", f"--kubeconfig={cluster.kubeconfig()}"
    done = subprocess.run([sys.executable, "-c", program, *words], text=True, capture_output=True, check=False)
    loaded = done.stdout.split()
    assert "berth_server.placement.service" in loaded, done.stderr
    assert ("berth_server.placement.scheduler" in loaded) == loads_it
