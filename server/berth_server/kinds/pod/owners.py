"""Finds the workloads that a Pod belongs to, from the Pod alone.

A Pod names only its direct controller. The controllers above it follow from the names and labels that they generate, so
Berth needs no right to read them, and a dump need not contain them.
"""

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

_OF_CRON_JOB: Final = re.compile(r"(.+)-[2-9][0-9]{7}")
"""A CronJob names a Job after itself and the scheduled time, in minutes since 1970."""
_LABELS: Final = {
    "jobset.sigs.k8s.io/jobset-name": "JobSet",
    "leaderworkerset.sigs.k8s.io/name": "LeaderWorkerSet",
}


def owners_of(kind: str, name: str, labels: Mapping[str, str]) -> tuple[str, ...]:
    """Return the `Kind/name` of the workloads above a Pod whose controller has this kind and name, top first."""
    above = [f"{owner}/{labels[label]}" for label, owner in _LABELS.items() if label in labels]
    if kind == "ReplicaSet" and name.endswith(suffix := f"-{labels.get('pod-template-hash')}"):
        above.append(f"Deployment/{name.removesuffix(suffix)}")
    elif kind == "Job" and (generated := _OF_CRON_JOB.fullmatch(name)):
        above.append(f"CronJob/{generated[1]}")
    return _shared((*above, f"{kind}/{name}"))


@lru_cache(maxsize=8192)
def _shared(owners: tuple[str, ...]) -> tuple[str, ...]:
    return owners
