"""Finds the objects for which `helm upgrade --wait` would wait in vain, although no Pod of the release is stuck.

Helm waits until each claim of the release is bound. A claim of a class with WaitForFirstConsumer is bound only when a
Pod uses the claim, and the Pods of a nightly CronJob come too late. The simulation covers the claims that do get a Pod.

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
from berth.application.values import JSON, api_group, get, mapping, pod_count, sequence, text
from berth_server.kube.dry_run import DryRunClient
from berth_server.objects.quantity import whole_units

_CLASS: Final = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass"}
_VOLUME: Final = {"apiVersion": "v1", "kind": "PersistentVolume"}
_POD: Final = {"apiVersion": "v1", "kind": "Pod"}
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
        if is_helm_4 and (awaited := _awaited_by_helm_4(tried)):
            return tried.with_doubt(f"Helm 4 waits until {awaited}; --wait=legacy does not")
        return tried

    async def _check_claim(self, claim: TriedObject) -> TriedObject:
        users = [tried.body for tried in self._applied if self._uses(tried.body, claim.body)]
        if any(user["kind"] != "CronJob" for user in users):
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

    async def _report_missing_consumer(self, claim: TriedObject, class_name: str, cron_jobs: list[JSON]) -> TriedObject:
        if text(claim.body, "metadata", "annotations", "volume.kubernetes.io/selected-node"):
            return claim  # the volume is being made
        problem = f"{_WAITS}, but class {class_name} binds it only once a Pod uses it"
        if cron_jobs:
            problem += f", and CronJob {_name(cron_jobs[0])} has no Pod until its scheduled time"
        message = f"{problem}; mount it in a Job of the release, or use a class with volumeBindingMode Immediate"

        starts_soon = any(_HOURLY.fullmatch(text(cron_job, "spec", "schedule")) for cron_job in cron_jobs)
        if starts_soon or await self._may_have_other_user(claim):
            return claim.with_doubt(message)
        return replace(claim, stall=message)

    async def _may_have_other_user(self, claim: TriedObject) -> bool:
        """Whether a custom resource of the release names the claim, or a Pod in the cluster waits for the claim."""
        quoted_name = msgspec.json.encode(_name(claim.body))
        custom = [tried.body for tried in self._applied if is_custom_resource(tried.body)]
        if any(quoted_name in msgspec.json.encode(body.get("spec")) for body in custom):
            return True
        pods = await self._client.list_like(_POD, claim.namespace or self._release.namespace)
        return pods is None or any(self._uses(pod, claim.body) for pod in pods)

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
