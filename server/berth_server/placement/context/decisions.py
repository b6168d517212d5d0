"""A bounded ring buffer of this process's recent decisions, which watchers read at their own pace.

Each watcher has a cursor instead of a queue, so a slow watcher costs no memory: it receives a `Gap`. Recording a
decision never blocks.

Live scheduling and replay both build their results with `of_cycle` and `of_group`, so those are comparable.
"""

import re
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from berth_server.api.decisions import Basis, Decision, DecisionsRequest, DecisionsResult, Gap, Placement, Result
from berth_server.api.errors import FieldViolation, PlacementError, Reason
from berth_server.api.results import Diagnosis
from berth_server.framework.cycle import Cycle
from berth_server.groups.model.outcome import Outcome, Placed
from berth_server.objects.clock import Clock
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.observability.tracing import Tracer
from berth_server.placement.context.notifier import Notifier
from berth_server.state.cluster import ClusterState

CAPACITY: Final = 2048
MAX_PLACEMENTS: Final = 32_768
"""The limit on placements across all stored decisions. One gang can have thousands."""
_UNKNOWN_COUNT: Final = 0
"""The count of a `Gap` if the number of missed decisions is not known."""
_ID: Final = re.compile(r"(.+)-([0-9]{1,19})")


class DecisionRing:
    """Stores recent decisions. An id is a prefix of the instance name and a sequence number: `3f9a1c2e-42`."""

    def __init__(self, instance: str, state: ClusterState, clock: Clock, tracer: Tracer) -> None:
        self._prefix = instance[:8]
        self._state = state
        self._clock = clock
        self._tracer = tracer
        self._kept: deque[Decision] = deque()
        self._newest = 0
        """The sequence number of the newest decision."""
        self._placements = 0
        """How many placements the stored decisions have together."""
        self._news = Notifier(clock)

    def __iter__(self) -> Iterator[Decision]:
        return iter(self._kept)

    def __len__(self) -> int:
        return len(self._kept)

    def record(
        self,
        subject: Item | Group,
        result: Result,
        owner: str,
        profile: str,
        basis: Basis = Basis.SNAPSHOT,
        began: tuple[int, float] | None = None,
    ) -> str:
        """Store a decision, add its id to the current span, and return the id.

        Call this before reserving capacity, because a replay repeats the decision on the state as it is now. The
        exception is Basis.INTERLEAVED: a replay only checks each reservation, so call this after the last one is made.

        `began` is the (wall, monotonic) time at which the evaluation started. The default is now.
        """
        self._newest += 1
        wall, monotonic = began or (self._clock.wall(), self._clock.monotonic())
        decision = Decision(
            self._id(self._newest),
            self._state.generation,
            wall,
            monotonic,
            subject.kind,
            subject.namespace,
            subject.name,
            subject.uid,
            owner,
            profile,
            basis,
            result,
        )
        self._keep(decision)
        self._tracer.annotate("decision_id", decision.id)
        self._news.notify()
        return decision.id

    def restore(self, decisions: Iterable[Decision]) -> None:
        """Fill an empty ring with the decisions from a dump of the same instance."""
        for decision in decisions:
            _, self._newest = _parse(decision.id)
            self._keep(decision)

    async def read(self, request: DecisionsRequest) -> DecisionsResult:
        """Return the decisions after `request.since_id`. If there is none, wait up to `request.wait` seconds.

        The result has a `Gap` if the ring no longer has all decisions since then. It then starts with the oldest.
        """
        if request.wait > 0 and request.since_id == self._id(self._newest):
            await self._news.until(self._clock.monotonic() + request.wait)

        gap, first_index = self._find_cursor(request.since_id)
        decisions = list(islice(self._kept, first_index, None))
        if request.namespace:
            decisions = [decision for decision in decisions if decision.namespace == request.namespace]
        return DecisionsResult(decisions, self._id(self._newest), gap, request.namespace)

    def _find_cursor(self, since_id: str) -> tuple[Gap | None, int]:
        """Return a watcher's gap, if it has one, and the index of the first stored decision that is new to it."""
        if not since_id:
            return None, 0
        prefix, last_seen = _parse(since_id)
        last_dropped = self._newest - len(self._kept)

        is_from_other_process = prefix != self._prefix or last_seen > self._newest  # as after a failover
        if is_from_other_process:
            return Gap(_UNKNOWN_COUNT, self._id(last_dropped)), 0
        if last_seen < last_dropped:
            return Gap(last_dropped - last_seen, self._id(last_dropped)), 0
        return None, last_seen - last_dropped

    def _id(self, number: int) -> str:
        return f"{self._prefix}-{number}"

    def _keep(self, decision: Decision) -> None:
        """Store a decision, and drop the oldest ones as far as the limits require."""
        self._placements += decision.result.size
        while self._kept and self._is_full():
            oldest = self._kept.popleft()
            self._placements -= oldest.result.size
        self._kept.append(decision)

    def _is_full(self) -> bool:
        return len(self._kept) >= CAPACITY or self._placements > MAX_PLACEMENTS


def _parse(decision_id: str) -> tuple[str, int]:
    """Return the prefix and the sequence number of an id. Raises PlacementError INVALID_FIELD."""
    match = _ID.fullmatch(decision_id)
    if match is None:
        description = "must be the id of a decision, such as 3f9a1c2e-42, or empty"
        violations = [FieldViolation("since_id", description)]
        raise PlacementError(Reason.INVALID_FIELD, f"since_id: {description}.", violations=violations)
    return match[1], int(match[2])


def of_cycle(cycle: Cycle, row: int, diagnosis: Diagnosis) -> Result:
    """Return the result for an item placed on the candidate at index `row`. A negative index means unschedulable."""
    if row < 0:
        return Result((), diagnosis)
    item = cycle.item
    columns = cycle.view.columns
    return Result((Placement(item.kind, item.name, item.uid, columns.names[row], columns.uids[row]),), diagnosis)


def of_group(state: ClusterState, outcome: Outcome) -> Result:
    """Return the result for a tree of groups."""
    # A tree has no counts of rejected candidates, only a message.
    diagnosis = Diagnosis(considered=0, feasible=0, reasons=(), message=outcome.message)
    return Result(tuple(placement_of(state, member) for member in outcome.placed), diagnosis)


def placement_of(state: ClusterState, member: Placed) -> Placement:
    """Return a member's placement as a decision records it. Its candidate must be in `state`."""
    item = member.item
    return Placement(item.kind, item.name, item.uid, state.candidates[member.candidate].name, member.candidate)
