"""Priorities and fair shares of Runs on a real API server."""

import asyncio
import signal

import pytest
import yaml

from berth_server.api.ports import KubeError, ObjectRef, OutcomeUnknownError
from berth_server.app.needs import needed_rights
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.objects.priority_classes import PRIORITY_LABEL
from testkit.builders import KINDS
from testkit.chart.installed import PATIENT_LEASE
from testkit.chart.values import config_of
from testkit.cluster.api import admin, connected, path_of
from testkit.cluster.kruntimes import add_pod, beating, in_parallel, run_manifest
from testkit.cluster.processes import CRDS, running
from testkit.cluster.replicas import Pair, start
from testkit.files.markdown import examples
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


async def test_the_policy_limits_who_may_use_a_class(cluster):
    grant(cluster, "runs", {"apiGroups": ["kruntimes.io"], "resources": ["runs"], "verbs": ["*"]})
    cluster.call("POST", f"{ADMISSION}/validatingadmissionpolicies", POLICY)
    cluster.call("POST", f"{ADMISSION}/validatingadmissionpolicybindings", BINDING)
    labels = {PRIORITY_LABEL: "urgent"}
    async with admin(cluster) as api, connected(cluster.kubeconfig("nobody")) as user:

        async def answers(want):
            try:
                await user.send(
                    "POST", path_of("Run", "default") + "?dryRun=All", run_manifest("default", "x", labels=labels)
                )
            except KubeError as error:
                return want in str(error)
            return want == "accepted"

        await eventually(lambda: answers("you may not use"))
        await user.create(run_manifest("default", "plain"))
        with pytest.raises(KubeError, match="you may not use"):
            await user.patch("Run", "default", "plain", {"metadata": {"labels": labels}}, status=False)
        await api.create(run_manifest("default", "urgent", labels=labels))
        await user.patch("Run", "default", "urgent", {"metadata": {"labels": {"other": "edit"}}}, status=False)
        grant(cluster, "urgent", *ROLE["rules"])
        await eventually(lambda: answers("accepted"))


async def test_the_manuals_policy_labels_only_the_runs_of_a_workflow(cluster):
    policy, binding = yaml.safe_load_all(*examples("reference/runs", "yaml"))
    # With any other label, the recommended set-up would see no teams.
    share_by = config_of(ROOT / "examples/helm/kruntimes.yaml").share_by
    cluster.call("POST", f"{ADMISSION}/mutatingadmissionpolicies", policy)
    cluster.call("POST", f"{ADMISSION}/mutatingadmissionpolicybindings", binding)
    owner = {"apiVersion": "kruntimes.io/v1alpha1", "kind": "WorkflowRun", "name": "search-nightly", "uid": "1"}
    async with admin(cluster) as api:

        async def gets_labels(want, *owners):
            run = run_manifest("default", "x", labels={"step": "a"})
            run["metadata"]["ownerReferences"] = owners
            try:
                admitted = await api.send("POST", path_of("Run", "default") + "?dryRun=All", run)
            except OutcomeUnknownError:  # 503, until the admission plugin has loaded the schema of the new CRD
                return False
            return admitted["metadata"]["labels"] == want

        await eventually(lambda: gets_labels({"step": "a", share_by: "search"}, owner))
        assert await gets_labels({"step": "a"}, owner | {"kind": "Job"})
        assert await gets_labels({"step": "a"})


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
