"""Priorities and fair shares of Runs on a real API server."""

import asyncio
import signal

import pytest
import yaml

from berth_server.api.ports import KubeError, ObjectRef
from berth_server.app.needs import needed_rights
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.kube.memory.edits import merge_patch
from berth_server.objects.priority_classes import PRIORITY_LABEL
from testkit.builders import KINDS
from testkit.chart.installed import PATIENT_LEASE
from testkit.cluster.api import admin, connected
from testkit.cluster.kruntimes import add_pod, beating, in_parallel, run_manifest
from testkit.cluster.processes import CRDS, running
from testkit.cluster.replicas import Pair, start
from testkit.kruntimes import manifests
from testkit.kruntimes.controller import GROUP_VERSION
from testkit.paths import ROOT

pytestmark = [pytest.mark.cluster, pytest.mark.slow]
URGENT, POLICY, BINDING, ROLE = yaml.safe_load_all((ROOT / "examples/run-priority.yaml").read_text())
RBAC = "/apis/rbac.authorization.k8s.io/v1"
ADMISSION = "/apis/admissionregistration.k8s.io/v1"


@pytest.fixture(scope="module")
def cluster(binaries, tmp_path_factory):
    with running(binaries, tmp_path_factory.mktemp("shares"), CRDS) as started:
        started.call("POST", "/apis/scheduling.k8s.io/v1/priorityclasses", URGENT)
        yield started


def grant(cluster, name, *rules):
    cluster.call("POST", f"{RBAC}/clusterroles", {"metadata": {"name": name}, "rules": rules})
    binding = {"roleRef": {"kind": "ClusterRole", "name": name}, "subjects": [{"kind": "User", "name": "nobody"}]}
    cluster.call("POST", f"{RBAC}/clusterrolebindings", {"metadata": {"name": name}, **binding})


async def eventually(condition):
    async with asyncio.timeout(120):
        while not await condition():
            await asyncio.sleep(0.05)


async def until_status(api, namespace, name, field):
    async def has_it():
        return field in (await api.get("Run", namespace, name)).get("status", {})

    await eventually(has_it)


async def test_rights_without_priority_classes_keep_placing(cluster):
    rights = [right for right in needed_rights(Settings(), Config(), KINDS, "") if right.resource != "priorityclasses"]
    grant(cluster, "old", *({"apiGroups": [r.api.group], "resources": [r.resource], "verbs": [r.verb]} for r in rights))
    async with admin(cluster) as api:
        namespace = await api.new_namespace()

        async def is_warned():
            events = await api.send("GET", f"/api/v1/namespaces/{namespace}/events")
            return any("cannot list priorityclasses" in event["message"] for event in events["items"])

        await api.create(run_manifest(namespace, "a", labels={PRIORITY_LABEL: "urgent"}))
        async with beating(api, [await add_pod(api, namespace, "p", {"runs": 1})]):
            replica = await start(
                cluster, "--lease-namespace", namespace, *PATIENT_LEASE, "--events", "on", user="nobody"
            )
            try:
                await until_status(api, namespace, "a", "assignedPod")
                await eventually(is_warned)
            finally:
                await replica.close()
                # The Berth of a later test would give way until this Lease expires.
                await api.send("DELETE", f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases")


PRIORITY = {"labels": {PRIORITY_LABEL: "urgent"}}
OWNER = {"ownerReferences": [{"apiVersion": GROUP_VERSION, "kind": "WorkflowRun", "name": "hotfix", "uid": "1"}]}
STEP = {"labels": {"kruntimes.io/workflowrun-uid": "1", "kruntimes.io/workflow-job": "build"}}
OTHER_UID = {"labels": {"kruntimes.io/workflowrun-uid": "2"}}
EDIT = {"labels": {"other": "edit"}}
RUN = manifests.task("x", "true")
WORKFLOW_RUN = manifests.workflow_run("x", build=manifests.job(1))
NO_CLASS = "you may not use"
NO_OWNER = "only kruntimes may"
WRITES = {  # the manifest, the metadata with which it is stored already, the user's metadata, and the refusal
    "a plain Run": (RUN, None, {}, ""),
    "a plain WorkflowRun": (WORKFLOW_RUN, None, {}, ""),
    "an urgent Run": (RUN, None, PRIORITY, NO_CLASS),
    "an urgent WorkflowRun": (WORKFLOW_RUN, None, PRIORITY, NO_CLASS),
    "a Run is made urgent": (RUN, {}, PRIORITY, NO_CLASS),
    "a WorkflowRun is made urgent": (WORKFLOW_RUN, {}, PRIORITY, NO_CLASS),
    "an urgent Run is edited": (RUN, PRIORITY, EDIT, ""),
    "a forged step": (RUN, None, OWNER | STEP, NO_OWNER),
    "a forged call": (WORKFLOW_RUN, None, OWNER, NO_OWNER),
    "an owner only for the garbage collector": (RUN, None, OWNER, ""),
    "the labels are added later": (RUN, OWNER, STEP, NO_OWNER),
    "the owner is added later": (RUN, STEP, OWNER, NO_OWNER),
    "a caller is added later": (WORKFLOW_RUN, {}, OWNER, NO_OWNER),
    "a step changes its WorkflowRun": (RUN, OWNER | STEP, OTHER_UID, NO_OWNER),
    "a step is edited": (RUN, OWNER | STEP, EDIT, ""),
    "a step is orphaned": (RUN, OWNER | STEP, {"ownerReferences": None}, ""),
}


async def test_the_policy_limits_who_may_have_a_class(cluster):
    grant(cluster, "runs", {"apiGroups": ["kruntimes.io"], "resources": ["runs", "workflowruns"], "verbs": ["*"]})
    cluster.call("POST", f"{ADMISSION}/validatingadmissionpolicies", POLICY)
    cluster.call("POST", f"{ADMISSION}/validatingadmissionpolicybindings", BINDING)
    async with admin(cluster) as api, connected(cluster.kubeconfig("nobody")) as user:

        async def refusal_of(manifest, stored, written):
            path = f"/apis/{GROUP_VERSION}/namespaces/{await api.new_namespace()}/{manifest['kind'].lower()}s"
            thing = manifest | {"metadata": manifest["metadata"] | (written if stored is None else stored)}
            try:
                if stored is None:
                    await user.send("POST", path, thing)
                else:
                    created = await api.send("POST", path, thing)
                    await user.send("PUT", f"{path}/x", merge_patch(created, {"metadata": written}))
            except KubeError as error:
                return next((words for words in (NO_CLASS, NO_OWNER) if words in str(error)), str(error))
            return ""

        async def until_refusals_are(*remaining):
            async def has_settled():
                found = {await refusal_of(*WRITES[name][:3]) for name in ("an urgent Run", "a forged call")}
                return found - {""} == set(remaining)

            await eventually(has_settled)
            found = {name: await refusal_of(*case[:3]) for name, case in WRITES.items()}
            assert found == {name: want if want in remaining else "" for name, (*_, want) in WRITES.items()}

        await until_refusals_are(NO_CLASS, NO_OWNER)
        grant(cluster, "urgent", *ROLE["rules"])
        await until_refusals_are(NO_OWNER)
        grant(cluster, "kruntimes", {"apiGroups": ["*"], "resources": ["workflowruns/status"], "verbs": ["patch"]})
        await until_refusals_are()


@pytest.mark.timeout(600)
async def test_a_second_team_and_an_urgent_run_pass_a_backlog(cluster, tmp_path):
    """Each freed slot is the only free one. So if the expected Run gets a Pod, no other Run has got that slot."""
    config = tmp_path / "berth.yaml"
    # No Run becomes due, and so none goes before a smaller share.
    config.write_text("{kinds: {run: {shareBy: team}}, queue: {reserveAfter: 1h}}")
    async with admin(cluster) as api:
        namespace = await api.new_namespace()
        pods = [await add_pod(api, namespace, f"p{number}", {"runs": 10}) for number in range(4)]
        running_names = [f"a-{number:04}" for number in range(40)]

        def submit(name, **labels):
            return api.create(run_manifest(namespace, name, labels={"team": name[0], **labels}))

        async def next_slot_goes_to(name):
            await api.delete(ObjectRef("Run", namespace, running_names.pop()))
            await until_status(api, namespace, name, "assignedPod")

        async with (
            beating(api, pods),
            Pair(cluster, "--config", str(config), "--lease-namespace", namespace, *PATIENT_LEASE) as pair,
        ):
            for name in running_names:
                await submit(name)
                await until_status(api, namespace, name, "assignedPod")
            await submit("a-0040")
            await in_parallel(submit(f"a-{number:04}") for number in range(41, 2040))
            for number in range(21):
                await submit(f"b-{number:02}")

            for number in range(10):
                await next_slot_goes_to(f"b-{number:02}")
            await submit("a-urgent", **{PRIORITY_LABEL: "urgent"})
            await submit("a-urgent-2", **{PRIORITY_LABEL: "urgent"})
            await next_slot_goes_to("a-urgent")

            pair.leader.process.signal(signal.SIGTERM)
            await pair.follower_leads()
            await next_slot_goes_to("a-urgent-2")
            for number in range(10, 20):
                await next_slot_goes_to(f"b-{number:02}")
            await next_slot_goes_to("a-0040")  # team b now uses 20 slots, and team a 19
