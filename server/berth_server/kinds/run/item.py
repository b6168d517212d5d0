"""From a Run to an Item: this is where the wording of kruntimes' API ends. Pure."""

from dataclasses import dataclass, field
from typing import Final

import msgspec

from berth_server.kinds.run.objects import GROUP_ANNOTATION, RUN, Run, RunSpec, RunStatus
from berth_server.kinds.run.spec import ParsedSpec, parse_spec, parsed
from berth_server.objects.candidate import shared_pool
from berth_server.objects.item import Item, Stage
from berth_server.objects.resources import Condition
from berth_server.objects.timestamps import micros

NEVER: Final = 2**62
"""Wall microseconds of an instant that does not come."""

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


@dataclass(frozen=True, slots=True)
class Retry:
    """A Run that ended before and waits to be retried.

    `since`: transition time of condition Running=False in wall microseconds. `seen`: when that was first seen here, in
    monotonic seconds.
    """

    since: int
    seen: float = field(default=0.0, compare=False)


def retry_of(item: Item) -> Retry | None:
    """Return since when an item of this kind waits to be retried; None: it does not."""
    retry: Retry | None = item.status
    return retry


def stage_of(phase: str) -> Stage:
    """Return what a phase of a Run means for placement."""
    return _STAGE_OF_PHASE.get(phase, Stage.UNKNOWN)


def item_of(run: Run, *, monotonic: float, before: Item | None = None) -> Item:
    """Translate a Run. `before` is the same UID as last observed, if it was."""
    metadata, status = run.metadata, run.status or RunStatus()
    attempt = 1 if status.attempt is None else status.attempt
    spec, phase = _spec_of(run, before), status.phase or ""
    conditions = b"" if status.conditions is None else bytes(status.conditions)
    stage = stage_of(phase)
    pool = shared_pool(RUN, metadata.namespace, spec.runtime)
    return Item(
        uid=metadata.uid,
        kind=RUN,
        namespace=pool.namespace,
        name=metadata.name,
        version=metadata.version,
        pool=pool,
        requests=spec.requests,
        labels=metadata.labels or {},
        stage=stage,
        spec=spec,
        status=_retry(conditions, attempt, monotonic, before) if stage is Stage.PENDING and attempt > 1 else None,
        phase=phase,
        attempt=attempt,
        arrival=micros(metadata.creation_timestamp) or 0,
        terminating=metadata.deletion_timestamp is not None,
        cancelled=spec.cancel_requested,
        assigned_name=status.assigned_pod or "",
        assigned_uid=status.assigned_pod_uid or "",
        group=(metadata.annotations or {}).get(GROUP_ANNOTATION),
        terms=spec.required_anti,
        message=status.message or "",
        conditions=conditions,
        generation=metadata.generation,
        max_run_time=spec.timeout_seconds,
        # Until runtimed claims the Run, a startTime is that of an earlier attempt.
        started=micros(status.start_time) if spec.timeout_seconds and phase in ("Running", "Ready") else None,
    )


def _spec_of(run: Run, before: Item | None) -> ParsedSpec:
    # The API server counts the changes of a spec in metadata.generation; most of what is observed is of the status.
    generation = run.metadata.generation
    if before is not None and generation is not None and generation == before.generation:
        return parsed(before)
    return parse_spec(run.spec or RunSpec())


def _retry(raw: bytes, attempt: int, monotonic: float, before: Item | None) -> Retry | None:
    """Note since when the Run waits for its retry: another machine's clock must not hold it for an hour."""
    try:
        conditions = {condition.type: condition for condition in _conditions.decode(raw or b"[]") or ()}
    except msgspec.DecodeError:
        return None
    ended = conditions.get("Running", Condition())
    if ended.status != "False":
        return None
    since = micros(ended.last_transition_time)
    # A condition without a time has ended "now": what is left is the delay from first sight.
    found = Retry(NEVER if since is None else since, monotonic)
    known = None if before is None or before.attempt != attempt else retry_of(before)
    return known if known == found else found
