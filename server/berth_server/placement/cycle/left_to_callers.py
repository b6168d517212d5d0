"""What a driver's attempt does with an item or a tree that has the label `berth.dev/placed-by`.

The label says that a caller, such as a controller, places the item through the API. The cycles of items and of trees
use these functions. The result depends on the caller's turn in the queue (see `context.waiters`):

- No caller waits: the attempt leaves the entry alone. See `why_left_to_caller`.
- A caller has a call open: the attempt reserves for that caller, and binds nothing. See `hand_over_to_caller`.
- The caller is between two calls: the attempt only keeps the places until it is back. See `keep_for_expected_caller`.
"""

from collections.abc import Iterable, Sequence
from typing import Any, Final

from berth_server.api.errors import PlacementError, Reason
from berth_server.groups.model.boost import boost_of
from berth_server.groups.model.headcount import headcount
from berth_server.groups.model.outcome import Placed
from berth_server.objects.group import Group
from berth_server.objects.item import PLACED_BY, Item
from berth_server.placement.context.attempts import CycleResult, FinalOutcome, put_back
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.waiters import Waiter
from berth_server.placement.cycle.caller_limits import CallerLimits
from berth_server.queue.entry import GroupBoost
from berth_server.queue.wait import Wait, WaitReason
from berth_server.state.kept_places import KeepCause, KeptPlace

WAITING_FOR_CALLER: Final = "WaitingForCaller"
PARTLY_BOUND: Final = "PartlyBound"
TOO_MANY_HELD: Final = "TooManyHeld"
RESERVED_RETRY_SECONDS: Final = 1.0
"""When to try an entry again that no event would wake, such as the rest of a tree after its caller's bind."""


def placers_of(subjects: Sequence[Item | Group]) -> list[str]:
    """Return the values of the label `berth.dev/placed-by` on an item, or on the groups and members of a tree."""
    return [subject.labels[PLACED_BY] for subject in subjects if PLACED_BY in subject.labels]


def why_left_to_caller(
    reader: Reader, subjects: Sequence[Item | Group], *, only_open_calls: bool = False
) -> Wait | None:
    """Return the wait of an entry that the driver must leave to a caller, or None if the driver may try the entry.

    `subjects` is one item, or the groups and waiting members of a tree. The driver may try an entry that has no label,
    or whose caller waits in line. Unless `only_open_calls`, a caller that is between two calls counts as waiting.
    """
    waiters = reader.waiters.with_open_call if only_open_calls else reader.waiters
    placers = placers_of(subjects)
    if not placers:
        return None
    if any(subject.uid in waiters for subject in subjects):
        return None

    # The members of a tree may have different values. Any will do, and `max` prefers one that is not empty.
    placer = max(placers) or "a controller"
    message = f"waits for {placer} to place it (label {PLACED_BY})"

    root = _root_of(subjects)
    if root is None or not _is_partly_bound(reader, root):
        return Wait(WaitReason.NOT_ELIGIBLE, message, reasons=(WAITING_FOR_CALLER,))
    count = headcount(reader.state, root)
    message += f", while {root.title} is bound in part ({count.scheduled} of {count.minimum})"
    message += "; remove the label to let Berth place the rest"
    return Wait(WaitReason.NOT_ELIGIBLE, message, reasons=(WAITING_FOR_CALLER, PARTLY_BOUND))


def _root_of(subjects: Sequence[Item | Group]) -> Group | None:
    for subject in subjects:
        if isinstance(subject, Group) and not subject.parent:
            return subject
    return None


def _is_partly_bound(reader: Reader, root: Group) -> bool:
    """Whether a tree has scheduled members, but fewer than its minimum."""
    # The queue boosts exactly those trees.
    return boost_of(reader.state, reader.kinds, root) is not GroupBoost.NONE


def is_left_to_caller(wait: Wait | None) -> bool:
    """Whether this is a result of `why_left_to_caller`."""
    return wait is not None and WAITING_FOR_CALLER in wait.reasons


def result_left_to_caller(title: str, wait: Wait) -> CycleResult[Any]:
    """Return the result of an attempt on an entry that is left to a caller."""
    error = PlacementError(Reason.RESERVED_BY_OTHER, f"{title} {wait.message}.", metadata={"why": WAITING_FOR_CALLER})
    return CycleResult(wait, error)


def hand_over_to_caller(
    context: ContextParts, waiter: Waiter, attempt_id: str, subject: Item | Group
) -> CycleResult[Any]:
    """Wake the caller for whom an attempt has reserved, and return the attempt's result."""
    own_reservation = context.reservations.of_item(subject.uid)
    reserved = [own_reservation] if own_reservation else context.reservations.of_group(subject.uid)
    waiter.serve(reserved)

    # Record the success first, so that the queue knows that the next entry of the same class may fit too.
    context.attempts.record(attempt_id, CycleResult(FinalOutcome.RESERVED, answer=None))

    until = None
    if isinstance(subject, Group):
        # A tree may have members beyond those that were reserved, and no event would wake its entry for them.
        until = context.reader.clock.monotonic() + RESERVED_RETRY_SECONDS
    reason = WaitReason.RESERVED_FOR_OTHER
    return result_left_to_caller(
        subject.title, Wait(reason, "is reserved for its caller", until, reasons=(reason.value,))
    )


def over_quota(context: ContextParts, error: PlacementError, subject: Item | Group) -> CycleResult[Any]:
    """Return the result of an attempt on an entry that fits, but whose caller must first bind or release a hold.

    The entry stays in line. For example, two Nodes arrive at once for two Pods, and the caller may hold only one.
    """
    until = context.reader.clock.monotonic() + RESERVED_RETRY_SECONDS
    message = f"waits because {error.message.removesuffix('.')}"
    return result_left_to_caller(subject.title, Wait(WaitReason.NOT_ELIGIBLE, message, until, reasons=(TOO_MANY_HELD,)))


def keep_for_expected_caller(
    context: ContextParts, caller_limits: CallerLimits, subject: Item | Group, placed: Sequence[Placed]
) -> CycleResult[Any] | None:
    """If the entry's caller is between two calls, keep the places until it is back, and return the attempt's result.

    Return None if no caller is expected.
    """
    waiter = context.reader.waiters.between_calls.get(subject.uid)
    if waiter is None:
        return None
    if error := caller_limits.refusal_in_line(subject.uid, [member.item for member in placed]):
        return over_quota(context, error, subject)
    keep_places(context, placed, waiter.back_by)
    return put_back(WaitReason.RESERVED_FOR_OTHER, "its place is kept until its caller is back", waiter.back_by)


def keep_places(context: ContextParts, placed: Iterable[Placed], until: float) -> None:
    """Keep these places from items of equal and lower priority, until a monotonic time."""
    seconds = until - context.reader.clock.monotonic()
    for member in placed:
        if candidate := context.state.candidates.get(member.candidate):
            # The state stores a kept place as a related object, which is removed after `seconds`.
            context.ingest.put_own(KeptPlace(candidate.name, KeepCause.CALLER).related(member.item), seconds)
    context.ingest.flush_events()
