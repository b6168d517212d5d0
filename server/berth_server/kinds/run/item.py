"""Translates a Run to an Item, so that the rest of the scheduler does not depend on the kruntimes API."""

from dataclasses import field
from typing import Final

import msgspec

from berth_server.kinds.run.messages import WAITING_SUFFIX
from berth_server.kinds.run.objects import GROUP_ANNOTATION, RUN, Run, RunSpec, RunStatus
from berth_server.kinds.run.spec import ParsedSpec, parse_spec, parsed
from berth_server.objects.candidate import shared_pool
from berth_server.objects.item import Item, Stage
from berth_server.objects.read_only import read_only
from berth_server.objects.resources import Condition
from berth_server.objects.timestamps import micros

NEVER: Final = 2**62
"""A time that is never reached, in wall-clock microseconds."""

_STAGE_OF_PHASE: Final = {
    "": Stage.PENDING,
    "Pending": Stage.PENDING,
    "Scheduled": Stage.ACTIVE,
    "Running": Stage.ACTIVE,
    "Ready": Stage.ACTIVE,
    "Succeeded": Stage.TERMINAL,
    "Failed": Stage.TERMINAL,
    "Timeout": Stage.TERMINAL,
    "Cancelled": Stage.TERMINAL,
}
_conditions = msgspec.json.Decoder(list[Condition])


@read_only
class Retry:
    """The state of a Run that is waiting to be retried."""

    since: int
    """When the condition Running became False, in wall-clock microseconds."""
    seen: float = field(default=0.0, compare=False)
    """When this process first observed that transition, in monotonic seconds."""


def retry_of(item: Item) -> Retry | None:
    """Return the retry state of a Run, or None if it is not waiting for a retry. A Run keeps it in `Item.status`."""
    retry: Retry | None = item.status
    return retry


def stage_of(phase: str) -> Stage:
    """Return the Stage for a Run's phase."""
    return _STAGE_OF_PHASE.get(phase, Stage.UNKNOWN)


def item_of(run: Run, *, monotonic: float, before: Item | None = None) -> Item:
    """Translate a Run. `before` is the previous version of the item with the same UID, if any."""
    metadata = run.metadata
    status = run.status or RunStatus()
    attempt = 1 if status.attempt is None else status.attempt  # kruntimes counts executions from 1
    spec = _spec_of(run, before)
    phase = status.phase or ""
    conditions = b"" if status.conditions is None else bytes(status.conditions)
    stage = stage_of(phase)
    pool = shared_pool(RUN, metadata.namespace, spec.runtime)
    retry = _retry(conditions, attempt, monotonic, before) if stage is Stage.PENDING and attempt > 1 else None
    labels = metadata.labels or {}
    group = (metadata.annotations or {}).get(GROUP_ANNOTATION)
    # Berth appends the suffix when it writes a diagnosis. With it, the stored message would never equal a new one.
    message = (status.message or "").removesuffix(WAITING_SUFFIX)
    arrival = micros(metadata.creation_timestamp) or 0
    # Until runtimed (the agent in a Runtime Pod) starts the Run, startTime belongs to an earlier execution attempt.
    started = micros(status.start_time) if spec.timeout_seconds and phase in ("Running", "Ready") else None
    return Item(
        uid=metadata.uid,
        kind=RUN,
        namespace=pool.namespace,
        name=metadata.name,
        version=metadata.version,
        pool=pool,
        requests=spec.requests,
        labels=labels,
        stage=stage,
        spec=spec,
        status=retry,
        phase=phase,
        attempt=attempt,
        arrival=arrival,
        terminating=metadata.deletion_timestamp is not None,
        cancelled=spec.cancel_requested,
        assigned_name=status.assigned_pod or "",
        assigned_uid=status.assigned_pod_uid or "",
        group=group,
        terms=spec.required_anti,  # the rules through which a placed Run affects other Runs
        message=message,
        conditions=conditions,
        generation=metadata.generation,
        max_run_time=spec.timeout_seconds,
        started=started,
    )


def _spec_of(run: Run, before: Item | None) -> ParsedSpec:
    # Most updates change only the status. Reuse the parsed spec unless metadata.generation changed.
    generation = run.metadata.generation
    if before is not None and generation is not None and generation == before.generation:
        return parsed(before)
    return parse_spec(run.spec or RunSpec())


def _retry(raw_conditions: bytes, attempt: int, monotonic: float, before: Item | None) -> Retry | None:
    """Return when the Run began to wait for a retry, or None unless its condition Running is False.

    This server's own time is kept too, in case the clocks are skewed.
    """
    try:
        conditions = {condition.type: condition for condition in _conditions.decode(raw_conditions or b"[]") or ()}
    except msgspec.DecodeError:
        return None
    running = conditions.get("Running", Condition())
    if running.status != "False":
        return None
    since = micros(running.last_transition_time)
    # If the condition has no time, the delay counts from when it was first observed.
    retry = Retry(since=NEVER if since is None else since, seen=monotonic)
    known = None if before is None or before.attempt != attempt else retry_of(before)
    # The comparison ignores `seen`. Keep the older value, so that an update of the Run does not restart the delay.
    return known if known == retry else retry
