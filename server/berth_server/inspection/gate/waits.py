"""Finds the objects for which `helm upgrade --wait` would wait in vain, although no Pod of the release is stuck.

Helm waits until each claim of the release is bound. A claim of a class with WaitForFirstConsumer is bound only when a
Pod uses the claim, and the Pods of a nightly CronJob come too late. So does the Pod of a workload that is not rolled
out. The simulation covers the claims that do get a Pod.

The rules are those of `pkg/kube/ready.go` in Helm 3, and of the library kstatus in Helm 4.
"""

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import msgspec

from berth.application.helm import HelmRelease, is_custom_resource
from berth.application.helm_needs import needs
from berth.application.helm_objects import TriedObject, comparable_template, is_active_workload
from berth.application.values import JSON, api_group, get, mapping, pod_count, sequence, template_of, text
from berth_server.inspection.gate.pod_requests import build_first_pod, daemon_selects_node
from berth_server.kube.dry_run import DryRunClient
from berth_server.objects.quantity import whole_units

_CLASS: Final = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass"}
_VOLUME: Final = {"apiVersion": "v1", "kind": "PersistentVolume"}
_POD: Final = {"apiVersion": "v1", "kind": "Pod"}
_NODE: Final = {"apiVersion": "v1", "kind": "Node"}
_WAITS: Final = "Helm waits until the claim is bound"
_HOURLY: Final = re.compile(r"@hourly|@every .*|\S+( +[*?]){4}")
"""The schedules that may well start a Job before Helm's timeout."""


class HelmWaits:
    """Checks what Helm waits for, after the dry runs of all objects. Its methods raise KubeError."""

    def __init__(self, client: DryRunClient, release: HelmRelease, objects: Sequence[TriedObject]) -> None:
        self._client = client
        self._release = release
        self._objects = objects
        # Helm runs the post-upgrade hooks only after the wait.
        self._applied = [tried for tried in objects if not tried.is_dropped and tried.events != ["post-upgrade"]]

    async def run(self) -> list[TriedObject]:
        """Return all objects of the release, each with what keeps Helm waiting for that object."""
        return [await self._check(tried) for tried in self._objects]

    async def _check(self, tried: TriedObject) -> TriedObject:
        if tried.is_hook or tried.is_dropped or tried.refusal:
            return tried
        if tried.is_unbound_claim:
            return await self._check_claim(tried)
        is_helm_4 = bool(self._release.apply_method)
        if is_helm_4 and _is_failed_job(tried):
            fix = "delete the Job first, so that it runs again, or use --wait=legacy"
            return replace(tried, stall=f"Helm 4 fails the upgrade because this Job has failed; {fix}")
        if is_helm_4 and (awaited := _awaited_by_helm_4(tried)):
            return tried.with_doubt(f"Helm 4 waits until {awaited}; --wait=legacy does not")
        return tried

    async def _check_claim(self, claim: TriedObject) -> TriedObject:
        users = [tried for tried in self._applied if self._uses(tried.body, claim.body)]
        for user in users:
            if await self._schedules_pod(user, claim):
                return claim

        classes = await self._list_after_upgrade(_CLASS)
        volumes = await self._list_after_upgrade(_VOLUME)
        if classes is None or volumes is None:
            return claim.with_doubt(f"{_WAITS}, and this account may not list StorageClasses and PersistentVolumes")
        if any(self._is_set_aside(volume, claim) for volume in volumes):
            return claim

        class_name = _class_name(claim.body, classes)
        storage_class = next((each for each in classes if _name(each) == class_name), {})
        if volume_name := text(claim.body, "spec", "volumeName"):
            return replace(claim, stall=f"{_WAITS}, but its volume {volume_name} is missing or taken; name a free one")
        if storage_class.get("volumeBindingMode") == "WaitForFirstConsumer":
            return await self._report_missing_consumer(claim, class_name, users)
        if storage_class and storage_class.get("provisioner") != "kubernetes.io/no-provisioner":
            return claim
        if any(_may_serve(volume, claim.body, class_name) for volume in volumes):
            return claim
        problem = "no free volume matches it, and no StorageClass makes one; correct spec.storageClassName"
        return replace(claim, stall=f"{_WAITS}, but {problem}")

    async def _schedules_pod(self, user: TriedObject, claim: TriedObject) -> bool:
        """Whether a workload sends a new Pod with the claim through a scheduler, which alone asks for the volume."""
        if user.body["kind"] == "CronJob" or _names_node(user.body) or get(user.body, "spec", "paused"):
            return False
        if user.refusal:
            return True  # the upgrade fails there, and the claim is not to blame
        node_count = await self._count_selected_nodes(user)
        if node_count == 0:
            return False
        if user.is_hook or not user.live:
            return True
        is_adopted = _is_claim_of_replica(user.body, _name(claim.body))
        had_claim = is_adopted or needs(user.live, claim.body, self._release.namespace)
        return _gets_new_pod(user, node_count, had_claim=had_claim)

    async def _count_selected_nodes(self, user: TriedObject) -> int | None:
        """Return None for another kind than a DaemonSet, or without the right to list Nodes."""
        nodes = await self._client.list_like(_NODE, "") if user.body["kind"] == "DaemonSet" else None
        if nodes is None:
            return None
        pod = build_first_pod(user.body, user.namespace or self._release.namespace)
        return sum(daemon_selects_node(pod, node) for node in nodes)

    async def _report_missing_consumer(
        self, claim: TriedObject, class_name: str, users: list[TriedObject]
    ) -> TriedObject:
        """`users` are the workloads that name the claim, but schedule no new Pod in the upgrade."""
        if text(claim.body, "metadata", "annotations", "volume.kubernetes.io/selected-node"):
            return claim  # the volume is being made
        pods = await self._client.list_like(_POD, claim.namespace or self._release.namespace)
        has_waiting_pod = any(self._uses(pod, claim.body) and not _names_node(pod) for pod in pods or ())
        scheduled_users = [user.body for user in users if not _names_node(user.body)]
        if has_waiting_pod and any(user["kind"] != "CronJob" for user in scheduled_users):
            return claim  # the upgrade brings the claim that a Pod of the release has lacked

        problem = f"{_WAITS}, but class {class_name} binds it only once a Pod uses it"
        if users:
            problem += f", and {users[0].title} {_why_no_pod(users[0].body)}"
        message = f"{problem}; mount it in a Job of the release, or use a class with volumeBindingMode Immediate"

        starts_soon = any(_HOURLY.fullmatch(text(user, "spec", "schedule")) for user in scheduled_users)
        if starts_soon or pods is None or has_waiting_pod or self._is_named_by_custom_resource(claim):
            return claim.with_doubt(message)
        return replace(claim, stall=message)

    def _is_named_by_custom_resource(self, claim: TriedObject) -> bool:
        quoted_name = msgspec.json.encode(_name(claim.body))
        custom = [tried.body for tried in self._applied if is_custom_resource(tried.body)]
        return any(quoted_name in msgspec.json.encode(body.get("spec")) for body in custom)

    def _uses(self, workload: JSON, claim: JSON) -> bool:
        if not is_active_workload(workload):
            return False
        return needs(workload, claim, self._release.namespace) or _is_claim_of_replica(workload, _name(claim))

    def _is_set_aside(self, volume: JSON, claim: TriedObject) -> bool:
        """Whether the volume names the claim, or is free and named by the claim. Such a pair is bound without a Pod."""
        holder = mapping(volume, "spec", "claimRef")
        if not holder:
            return _name(volume) == text(claim.body, "spec", "volumeName")
        if text(holder, "uid") not in ("", text(claim.live, "metadata", "uid")):  # an earlier claim of that name
            return False
        namespace = claim.namespace or self._release.namespace
        return holder.get("name") == _name(claim.body) and holder.get("namespace") == namespace

    async def _list_after_upgrade(self, example: JSON) -> list[JSON] | None:
        """Return the objects of a cluster-scoped kind while Helm waits, or None without the right to list them."""
        listed = await self._client.list_like(example, "")
        if listed is None:
            return None
        applied = [tried.body for tried in self._applied if tried.body["kind"] == example["kind"]]
        dropped = {tried.title for tried in self._objects if tried.is_dropped}
        by_title = {TriedObject(body).title: body for body in (*listed, *applied)}
        return [body for title, body in by_title.items() if title not in dropped]


def _awaited_by_helm_4(tried: TriedObject) -> str:
    """Say what somebody must do before Helm 4 takes a workload as ready, or return ""."""
    body = tried.body
    match api_group(body), body["kind"]:
        case "apps", "DaemonSet" if tried.live and text(body, "spec", "updateStrategy", "type") == "OnDelete":
            status = mapping(tried.live, "status")
            keeps_template = comparable_template(body) == comparable_template(tried.live)
            updated = status.get("updatedNumberScheduled", 0) if keeps_template else 0
            if updated < status.get("currentNumberScheduled", 0):
                return "somebody deletes its old Pods, as OnDelete requires"
        case "batch", "Job" if get(body, "spec", "suspend") and not get(tried.live, "status", "startTime"):
            if "kueue.x-k8s.io/queue-name" not in mapping(body, "metadata", "labels"):
                return "somebody resumes the Job"
    return ""


def _is_failed_job(tried: TriedObject) -> bool:
    """A Job with the condition FailureTarget fails as soon as its Pods have ended."""
    if api_group(tried.body) != "batch":
        return False
    conditions = [each for each in sequence(tried.live, "status", "conditions") if text(each, "status") == "True"]
    return any(text(condition, "type") in ("Failed", "FailureTarget") for condition in conditions)


def _gets_new_pod(workload: TriedObject, node_count: int | None, *, had_claim: bool) -> bool:
    """Whether an existing workload creates a Pod with the claim. `had_claim` says if its earlier template has it."""
    body = workload.body
    status = mapping(workload.live, "status")
    strategy = mapping(body, "spec", "updateStrategy")
    rolls_out = workload.creates_pods and strategy.get("type") != "OnDelete"
    grows: bool = status.get("replicas", 0) < pod_count(body)
    match body["kind"]:
        case "ReplicaSet" | "ReplicationController":
            return grows
        case "StatefulSet" if (get(strategy, "rollingUpdate", "partition") or 0) >= pod_count(body):
            return grows and had_claim  # below the partition, a new Pod gets the earlier template
        case "StatefulSet":
            return rolls_out or grows
        case "DaemonSet":
            wanted_count = node_count or status.get("desiredNumberScheduled", 0)
            return rolls_out or status.get("currentNumberScheduled", 0) < wanted_count
    return rolls_out


def _why_no_pod(workload: JSON) -> str:
    if _names_node(workload):
        return "sets nodeName, so that no scheduler asks for the volume"
    if workload["kind"] == "CronJob":
        return "has no Pod until its scheduled time"
    return "creates no such Pod in this upgrade"


def _names_node(workload: JSON) -> bool:
    return bool(text(template_of(workload), "spec", "nodeName"))


def _is_claim_of_replica(workload: JSON, claim_name: str) -> bool:
    """Whether a StatefulSet adopts the claim, because the claim is named as one of its own would be."""
    prefix, _, ordinal = claim_name.rpartition("-")
    prefixes = [f"{_name(each)}-{_name(workload)}" for each in sequence(workload, "spec", "volumeClaimTemplates")]
    if prefix not in prefixes or not ordinal.isdecimal():
        return False
    first = get(workload, "spec", "ordinals", "start") or 0
    return int(ordinal) in range(first, first + pod_count(workload))


def _class_name(claim: JSON, classes: Sequence[JSON]) -> str:
    """A dry run fills in the default class, but not one that the release brings."""
    annotated = text(claim, "metadata", "annotations", "volume.beta.kubernetes.io/storage-class")
    if annotated or get(claim, "spec", "storageClassName") is not None:
        return annotated or text(claim, "spec", "storageClassName")
    for storage_class in reversed(classes):
        if text(storage_class, "metadata", "annotations", "storageclass.kubernetes.io/is-default-class") == "true":
            return _name(storage_class)
    return ""


def _may_serve(volume: JSON, claim: JSON, class_name: str) -> bool:
    """Whether a volume is free, and has the class, the labels, the modes and the size that the claim asks for."""
    offer = mapping(volume, "spec")
    demand = mapping(claim, "spec")
    if offer.get("claimRef") or text(offer, "storageClassName") != class_name:
        return False
    has_labels = mapping(demand, "selector", "matchLabels").items() <= mapping(volume, "metadata", "labels").items()
    has_access = set(sequence(demand, "accessModes")) <= set(sequence(offer, "accessModes"))
    has_mode = offer.get("volumeMode", "Filesystem") == demand.get("volumeMode", "Filesystem")
    is_large_enough = _storage(mapping(offer, "capacity")) >= _storage(mapping(demand, "resources", "requests"))
    return has_labels and has_access and has_mode and is_large_enough


def _storage(amounts: JSON) -> int:
    return whole_units(str(amounts.get("storage"))) or 0


def _name(body: JSON) -> str:
    return text(body, "metadata", "name")
