"""Derives names and UIDs for the groups of a declared gang, which has no PodGroup to take them from.

Each run of the gang, such as each Job of a CronJob, is a group of its own. The latest run has the gang's name, such as
`train`, and an earlier run has a name like `train-run-1a2b3c4d`.
"""

import uuid
from functools import lru_cache
from typing import Final

from berth.manifests.gangs import LABEL
from berth_server.objects.gang_owners import WorkloadStart

RUN_INFIX: Final = "-run-"
"""Separates the gang's name from an ID in the name of an earlier run, as in `train-run-1a2b3c4d`."""


@lru_cache(maxsize=4096)
def uid_of(namespace: str, name: str) -> str:
    """Derive a UID from a group's name. It stands for whichever run has that name now.

    Callers may have this UID from an earlier release of Berth.
    """
    return str(uuid.uuid5(uuid.NAMESPACE_URL, f"{LABEL}/{namespace}/{name}"))


def run_uid(namespace: str, gang: str, founder: WorkloadStart) -> str:
    """Return the UID of a run's group. `founder` is the run's first workload, which identifies the run.

    The UID stays the same when the gang's name passes to the next run.
    """
    if not founder.workload:
        return uid_of(namespace, gang)  # Pods without a controller have only the name
    return uid_of(namespace, "/".join((gang, *founder)))


def earlier_run_name(gang: str, founder: WorkloadStart) -> str:
    """Return the name for the group of a run that is not the latest. The latest run has the gang's own name."""
    run_id = uid_of(founder.workload, founder.token)[:8]
    return f"{gang[:240]}{RUN_INFIX}{run_id}"  # at most 253 characters, the limit of an object's name
