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

_OF_CRON_JOB: Final = re.compile(r"(?P<cron_job>.+)-[2-9][0-9]{7}")
"""A CronJob names a Job after itself and the scheduled time, in minutes since 1970."""
_LABELS: Final = {
    "jobset.sigs.k8s.io/jobset-name": "JobSet",
    "leaderworkerset.sigs.k8s.io/name": "LeaderWorkerSet",
}
"""The kind of workload whose name each of these labels holds."""
_OF_APPS: Final = ("StatefulSet", "DaemonSet", "ReplicaSet")
_READ: Final = ("pod-template-hash", *_LABELS)
"""The labels whose values `_owners` takes, in the order of its arguments."""


def owners_of(metadata: PodMeta) -> tuple[str, ...]:
    """Return the `Kind/name` of the workloads that a Pod belongs to, top first."""
    for reference in metadata.owner_references or ():
        if reference.controller:
            label_values = map((metadata.labels or {}).get, _READ)
            return _owners(reference.kind, reference.name, *label_values)
    return ()


def owner_uid_of(metadata: PodMeta) -> str:
    """Return the UID of a Pod's direct controller, or "".

    The UID gets the prefix NAMESAKE if the controller's kind only shares its name with a kind of `apps`, as
    OpenKruise's StatefulSet does.
    """
    for reference in metadata.owner_references or ():
        if reference.controller and reference.uid:
            is_of_apps = not reference.api_version or reference.api_version.startswith("apps/")
            is_namesake = reference.kind in _OF_APPS and not is_of_apps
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
    label_values = map((metadata.labels or {}).get, _READ)
    return _owners(kind, metadata.name, *label_values)


@lru_cache(maxsize=8192)
def _owners(kind: str | None, name: str | None, template_hash: str | None, *named: str | None) -> tuple[str, ...]:
    """Derive the workloads from the kind and name of the direct controller. `named` has the values of _LABELS.

    The result is cached, so that the Pods of one controller share one tuple.
    """
    if not (kind and name):
        return ()
    above = [f"{owner}/{value}" for owner, value in zip(_LABELS.values(), named, strict=True) if value is not None]
    if kind == "ReplicaSet" and name.endswith(suffix := f"-{template_hash}"):
        above.append(f"Deployment/{name.removesuffix(suffix)}")
    elif kind == "Job" and (generated := _OF_CRON_JOB.fullmatch(name)):
        above.append(f"CronJob/{generated['cron_job']}")
    return (*above, f"{kind}/{name}")
