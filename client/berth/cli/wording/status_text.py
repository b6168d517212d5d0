"""Formats the last lines of `berth why` for one item: its phase, its age and its place in the queue.

For example: `Status: Pending, created 5m ago, attempt 3, in backoff for another 8s`. This module must not call a server
or print.
"""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from berth.cli.output.lines import Line
from berth.durations import span

if TYPE_CHECKING:
    from berth.v1 import inspection_service_pb2 as inspection_pb
    from berth.v1 import resources_pb2 as pb

_REASONS_EXPLAINED_ABOVE: Final = ("", "Unschedulable", "NotJudged", "NotEligible", "ReservedForOther", "RetryDelay")
"""The queue's reasons for a wait that the rest of the answer already covers."""
_STALE_SECONDS: Final = 60
"""An idle watch is renewed about every 30 s, so a younger view is healthy."""


def status_lines(answer: "inspection_pb.ExplainResponse", preemption: Sequence[str] = ()) -> Iterator[str]:
    """Yield the status of an item that exists, and a note if the server's view of the cluster is stale.

    `preemption` has the lines about preemption that were printed above. The status does not repeat them.
    """
    if answer.phase:  # a manifest has no phase
        if not _is_wait_explained_above(answer):
            yield _wait_line(answer, preemption)
        yield _status_line(answer)

    view_age = answer.plan.snapshot.view_age.seconds
    if view_age > _STALE_SECONDS:
        yield f"The server's view of the cluster is {span(view_age)} old."


def _is_wait_explained_above(answer: "inspection_pb.ExplainResponse") -> bool:
    entry = answer.queue.item
    if entry.wait_reason in _REASONS_EXPLAINED_ABOVE:
        return True
    return entry.wait_reason == answer.reason or entry.message in answer.message


def _wait_line(answer: "inspection_pb.ExplainResponse", preemption: Sequence[str]) -> str:
    """Say what holds the item back in the queue, and for how long."""
    entry = answer.queue.item
    sentence = answer.queue.wait_detail.removesuffix(".")

    line = f"Waiting ({entry.wait_reason})"
    if not _preemption_says_the_same(preemption, entry.wait_reason, sentence):
        line += f": {sentence}"
    line += "."
    if entry.HasField("wait_until"):
        seconds_left = max(entry.wait_until.seconds - answer.now.seconds, 1)
        line += f" Next check within {span(seconds_left)}."
    return line


def _preemption_says_the_same(preemption: Sequence[str], wait_reason: str, sentence: str) -> bool:
    # A preview of preemption says the same as the queue about a place that another scheduler contests.
    if preemption and wait_reason == "PreemptionContested":
        return True
    return any(sentence in line for line in preemption)


def _status_line(answer: "inspection_pb.ExplainResponse") -> Line:
    parts = [answer.phase]
    if answer.HasField("created_at"):
        age = answer.now.seconds - answer.created_at.seconds
        parts.append(f"created {span(age)} ago")
    if answer.HasField("queue"):
        parts.append(_describe_attempts(answer.queue))
        parts.append(_describe_queue_state(answer.queue, answer.plan.pool))
    return Line(f"Status: {', '.join(parts)}", "status")


def _describe_attempts(queue: "inspection_pb.QueuePlace") -> str:
    # The field `attempts` counts only the attempts that ended as unschedulable.
    all_attempts = queue.item.attempts + queue.item.errors
    return f"attempt {all_attempts}" if all_attempts else "not tried yet"


def _describe_queue_state(queue: "inspection_pb.QueuePlace", pool: "pb.Pool") -> str:
    from berth.v1 import inspection_service_pb2 as messages  # noqa: PLC0415 - imports protobuf

    entry = queue.item
    time_left = f" for another {span(entry.backoff_left.seconds)}" if entry.backoff_left.seconds else ""
    entries_in_same_state = queue.of
    match entry.state:
        case messages.PENDING_STATE_IN_FLIGHT:
            return "being tried now"
        case messages.PENDING_STATE_RESERVED:
            return "reserved"
        case messages.PENDING_STATE_BACKOFF:
            return f"in backoff{time_left}"
        case messages.PENDING_STATE_RETRY_DELAY:
            return f"in retry delay{time_left}"
        case messages.PENDING_STATE_ACTIVE:
            return f"position {entry.position} of {entries_in_same_state} in the queue"

    # In any other state, the item is shown as waiting. Count only the items of the same pool if possible: twelve Runs
    # that wait for Runtime Pods do not delay a Pod.
    entries_in_same_pool = queue.pool_of
    has_position_in_pool = 1 <= entry.pool_position <= entries_in_same_pool
    if has_position_in_pool:
        awaited = f"runtime {pool.runtime}" if pool.runtime else "a Node"
        return f"position {entry.pool_position} of {entries_in_same_pool} waiting for {awaited}"
    return f"position {entry.position} of {entries_in_same_state} waiting"
