"""Finds the workloads that a Pod belongs to, from the Pod alone.

A Pod names only its direct controller. The controllers above it follow from the names and labels that they generate, so
Berth needs no right to read them, and a dump need not contain them.
"""

import re
from functools import lru_cache
from typing import Final

from berth_server.kinds.pod.workloads import PodMeta

_OF_CRON_JOB: Final = re.compile(r"(.+)-[2-9][0-9]{7}")
"""A CronJob names a Job after itself and the scheduled time, in minutes since 1970."""
_LABELS: Final = {
    "jobset.sigs.k8s.io/jobset-name": "JobSet",
    "leaderworkerset.sigs.k8s.io/name": "LeaderWorkerSet",
}


def owners_of(metadata: PodMeta) -> tuple[str, ...]:
    """Return the `Kind/name` of the workloads that a Pod belongs to, top first."""
    controller = next((each for each in metadata.owner_references or () if each.controller), None)
    if controller is None or not (controller.kind and controller.name):
        return ()
    kind, name, labels = controller.kind, controller.name, metadata.labels or {}
    above = [f"{owner}/{labels[label]}" for label, owner in _LABELS.items() if label in labels]
    if kind == "ReplicaSet" and name.endswith(suffix := f"-{labels.get('pod-template-hash')}"):
        above.append(f"Deployment/{name.removesuffix(suffix)}")
    elif kind == "Job" and (generated := _OF_CRON_JOB.fullmatch(name)):
        above.append(f"CronJob/{generated[1]}")
    return _shared((*above, f"{kind}/{name}"))


@lru_cache(maxsize=8192)
def _shared(owners: tuple[str, ...]) -> tuple[str, ...]:
    return owners
