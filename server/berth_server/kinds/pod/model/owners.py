"""Finds the workloads that a Pod belongs to, from the Pod alone.

A Pod names only its direct controller. The controllers above it follow from the names and labels that they generate, so
Berth needs no right to read them, and a dump need not contain them.

For example, a Pod of the ReplicaSet `web-5d8f`, with the label `pod-template-hash: 5d8f`, has the owners
`("Deployment/web", "ReplicaSet/web-5d8f")`.
"""

import re
from functools import lru_cache
from typing import Final

from berth_server.kinds.pod.model.pod_selectors import PodMeta
from berth_server.objects.gang_owners import NAMESAKE
from berth_server.objects.related import ParentRef

_JOB_NAME_FROM_CRON_JOB: Final = re.compile(r"(?P<cron_job>.+)-[2-9][0-9]{7}")
"""A CronJob names a Job after itself and the scheduled time, in minutes since 1970."""
TEMPLATE_HASH: Final = "pod-template-hash"
_JOB_SET_NAME: Final = "jobset.sigs.k8s.io/jobset-name"
_LEADER_WORKER_SET_NAME: Final = "leaderworkerset.sigs.k8s.io/name"
_KINDS_OF_APPS: Final = ("StatefulSet", "DaemonSet", "ReplicaSet")


def owners_of(metadata: PodMeta) -> tuple[str, ...]:
    """Return the `Kind/name` of the workloads that a Pod or a Job belongs to, top first."""
    for reference in metadata.owner_references or ():
        if reference.controller:
            labels = metadata.labels or {}
            return _derive_owners(
                reference.kind,
                reference.name,
                labels.get(TEMPLATE_HASH),
                labels.get(_JOB_SET_NAME),
                labels.get(_LEADER_WORKER_SET_NAME),
            )
    return ()


def owner_uid_of(metadata: PodMeta) -> str:
    """Return the UID of a Pod's direct controller, or "".

    The UID gets the prefix NAMESAKE if the controller's kind only shares its name with a kind of `apps`, as
    OpenKruise's StatefulSet does. Berth does not watch such a controller, and must not take its absence for a deletion.
    """
    for reference in metadata.owner_references or ():
        if reference.controller and reference.uid:
            is_of_apps = not reference.api_version or reference.api_version.startswith("apps/")
            is_namesake = reference.kind in _KINDS_OF_APPS and not is_of_apps
            return NAMESAKE + reference.uid if is_namesake else reference.uid
    return ""


def parent_of(metadata: PodMeta) -> ParentRef | None:
    """Return the controlling owner of a controller, if it has one."""
    for reference in metadata.owner_references or ():
        if reference.controller and reference.uid:
            return ParentRef(reference.kind or "", reference.name or "", reference.uid)
    return None


def owners_above(kind: str, metadata: PodMeta) -> tuple[str, ...]:
    """Return what `owners_of` would return for the Pods of a controller. The controller itself comes last."""
    labels = metadata.labels or {}
    return _derive_owners(
        kind, metadata.name, labels.get(TEMPLATE_HASH), labels.get(_JOB_SET_NAME), labels.get(_LEADER_WORKER_SET_NAME)
    )


@lru_cache(maxsize=8192)
def _derive_owners(
    kind: str | None, name: str | None, template_hash: str | None, job_set: str | None, leader_worker_set: str | None
) -> tuple[str, ...]:
    """Derive the workloads from the kind and name of the direct controller, and the values of three labels.

    The result is cached, so that the Pods of one controller share one tuple.
    """
    if not (kind and name):
        return ()

    owners = []
    if job_set is not None:
        owners.append(f"JobSet/{job_set}")
    if leader_worker_set is not None:
        owners.append(f"LeaderWorkerSet/{leader_worker_set}")

    hash_suffix = f"-{template_hash}"
    if kind == "ReplicaSet" and name.endswith(hash_suffix):
        owners.append(f"Deployment/{name.removesuffix(hash_suffix)}")
    if kind == "Job":
        generated_name = _JOB_NAME_FROM_CRON_JOB.fullmatch(name)
        if generated_name:
            owners.append(f"CronJob/{generated_name['cron_job']}")

    owners.append(f"{kind}/{name}")
    return tuple(owners)
