"""What the server says about one item, as text for a terminal. It must not call a server or print."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from berth.cli.durations import span

if TYPE_CHECKING:
    from berth.v1 import inspection_service_pb2 as inspection_pb
    from berth.v1 import placement_service_pb2 as placement_pb
    from berth.v1 import resources_pb2 as pb

_CANDIDATE: Final = {"Pod": "node"}


def paragraph(told: "inspection_pb.ExplainResponse") -> Iterator[str]:
    """Yield the lines."""
    from berth import outcomes  # noqa: PLC0415 - brings protobuf

    diagnosis, came_to = told.plan.diagnosis, outcomes.outcome(told.plan)
    nowhere = isinstance(came_to, outcomes.Unschedulable) and came_to.reservation is None and diagnosis.considered > 0
    yield head(told)
    if not nowhere or told.reason != diagnosis.reasons[0].reason:
        yield f"{told.reason}: {told.message}"
    held = came_to.reservation if isinstance(came_to, outcomes.Fits | outcomes.Unschedulable) else None
    if held is not None:
        yield f"Reservation: {held.id}"
    elif isinstance(came_to, outcomes.Fits) and f" {came_to.candidate.name}" not in told.message:
        yield f"It would fit on {came_to.candidate.name}"
    if nowhere:
        yield f"No {_CANDIDATE.get(told.plan.pool.kind, 'runtime pod')} fits: {diagnosis.considered} considered"
        yield from reasons_of(diagnosis)
    if told.would_fit_if:
        yield f"Would fit if: {' | '.join(told.would_fit_if)}"
        yield "Preemption: not done by this server"
    if told.HasField("expected_start"):
        start = told.expected_start
        ends = dict.fromkeys(span(each.seconds - told.now.seconds) for each in (start.earliest, start.latest))
        yield f"Expected start: in {' to '.join(ends)}, if {start.assumption}"
    if isinstance(came_to, outcomes.Unschedulable) and came_to.group:
        yield f"It is a member of group {came_to.group}, and placed with it only"
    for caveat in diagnosis.caveats:
        yield f"Not judged: {caveat.removeprefix('not_judged: ')}"


def head(told: "inspection_pb.ExplainResponse") -> str:
    """Write phase, age and place in the queue."""
    parts = [told.phase or "Hypothetical"]
    if told.HasField("created_at"):
        parts[0] += f" {span(told.now.seconds - told.created_at.seconds)}"
    if told.HasField("queue"):
        parts += _queued(told.queue, told.plan.pool)
    snapshot = told.plan.snapshot
    old = snapshot.view_age.seconds
    seen = f"evaluated on a view that is {span(old)} old" if old else "evaluated now"
    return f"{', '.join(parts)} ({seen}, generation {snapshot.generation})"


def _queued(queue: "inspection_pb.QueuePlace", pool: "pb.Pool") -> Iterator[str]:
    from berth.v1 import inspection_service_pb2 as messages  # noqa: PLC0415 - brings protobuf

    item = queue.item
    yield f"attempt {item.attempts}" if item.attempts else "not tried yet"
    wait = f" for {span(item.backoff_left.seconds)} more" if item.backoff_left.seconds else ""
    match item.state:
        case messages.PENDING_STATE_IN_FLIGHT:
            yield "being tried now"
        case messages.PENDING_STATE_BACKOFF:
            yield f"backs off{wait}"
        case messages.PENDING_STATE_RETRY_DELAY:
            yield f"retry delay{wait}"
        case state:
            where = "in the queue" if state == messages.PENDING_STATE_ACTIVE else "that wait"
            yield f"position {item.position} of {queue.of} {where}"
            if queue.pool_of != queue.of:
                of = f"for runtime {pool.runtime}" if pool.runtime else "for nodes"
                yield f"{item.pool_position} of {queue.pool_of} {of}"


def reasons_of(diagnosis: "pb.Diagnosis") -> Iterator[str]:
    """Yield a line for each reason: how many, the word, what comes nearest."""
    counts = max((len(str(each.count)) for each in diagnosis.reasons), default=0)
    words = max((len(each.reason) for each in diagnosis.reasons), default=0)
    for each in diagnosis.reasons:
        nearest = f" ({each.nearest.name})" if each.nearest.name else ""
        yield f"  {each.count:>{counts}}  {each.reason:<{words}}  {each.nearest_miss}{nearest}".rstrip()


def violation(fault: "placement_pb.Violation") -> str:
    """Write a fault of a spec: its field once, and what is wrong there."""
    return fault.message if fault.message.startswith(fault.field) else f"{fault.field}: {fault.message}"
