"""Translates a Runtime Pod's labels, annotations and conditions to a Candidate, for each event of the watch.

The label `runtime` gives the pool, and an annotation such as `kruntimes.io/capacity.runs: "8"` gives a capacity. This
module reads no clock. It records the time of the last heartbeat, and which reasons apply if that time turns out to be
stale or skewed.
"""

from collections.abc import Mapping
from functools import lru_cache
from typing import Final

from berth_server.kinds.run.messages import Availability
from berth_server.kinds.run.objects import CAPACITY_PREFIX, RUN, RUNTIME_LABEL, RUNTIMED_READY
from berth_server.kinds.run.spec import RUNS, TOPOLOGY_KEY
from berth_server.objects.candidate import Candidate, shared_pool
from berth_server.objects.quantity import MAX_UNITS, whole_units
from berth_server.objects.resources import BasePod, BasePodStatus, Condition
from berth_server.objects.timestamps import micros

DEFAULT_RUNS: Final = 2
"""The capacity of a Runtime Pod that lacks the annotation `kruntimes.io/capacity.runs`."""

_NO_CONDITION: Final = Condition()
_HEARTBEAT_PROBLEMS: Final = (Availability.STALE_HEARTBEAT, Availability.SKEWED_CLOCK)


def candidate_of(pod: BasePod) -> Candidate | None:
    """Translate a Pod, or return None if it is not a Runtime Pod."""
    metadata = pod.metadata
    runtime = (metadata.labels or {}).get(RUNTIME_LABEL)
    if not runtime:
        return None
    is_ready, heartbeat = _health(pod.status or BasePodStatus())
    annotations = metadata.annotations or {}
    capacity = _capacity(*[(key, text) for key, text in annotations.items() if key.startswith(CAPACITY_PREFIX)])
    # Why the Pod accepts no Runs whatever its heartbeat is, or None.
    down_code = None if is_ready else Availability.NOT_READY
    if metadata.deletion_timestamp is not None:
        down_code = Availability.TERMINATING
    availability = Availability.INVALID_CAPACITY if capacity is None else Availability.AVAILABLE
    node = "" if pod.spec is None else pod.spec.node_name or ""
    return Candidate(
        uid=metadata.uid,
        kind=pod.kind,
        pool=shared_pool(RUN, metadata.namespace, runtime),  # equal pools share one key object
        name=metadata.name,
        version=metadata.version,
        capacity=capacity,
        unavailable=down_code or availability,
        stamp=heartbeat,
        # `silent` has the codes for a stale and for a skewed heartbeat. Terminating and NotReady take precedence over
        # these, and these take precedence over invalid capacity.
        silent=(down_code, down_code) if down_code else _HEARTBEAT_PROBLEMS,
        # Each Runtime Pod is its own topology domain, under the key that kruntimes uses for affinity.
        labels={**(metadata.labels or {}), TOPOLOGY_KEY: metadata.name},
        node=node,
    )


def _health(status: BasePodStatus) -> tuple[bool, int | None]:
    """Return whether both the Pod and its runtimed are ready, and the last heartbeat in wall microseconds, if any."""
    ready = runtimed = _NO_CONDITION
    for condition in status.conditions or ():
        if condition.type == RUNTIMED_READY:
            runtimed = condition
        elif condition.type == "Ready":
            ready = condition
    is_ready = status.phase == "Running" and ready.status == "True" and runtimed.status == "True"
    return is_ready, micros(runtimed.last_probe_time)


@lru_cache(maxsize=256)  # every heartbeat repeats the annotations
def _capacity(*annotations: tuple[str, str]) -> Mapping[str, int] | None:
    """Return the capacities, rounded down and capped at 2^62, or None if any capacity is malformed or negative."""
    capacity = {RUNS: DEFAULT_RUNS}
    for key, text in annotations:
        units = whole_units(text)
        if units is None:
            return None
        capacity[key.removeprefix(CAPACITY_PREFIX)] = min(units, MAX_UNITS)
    return capacity
