"""A bounded ring buffer of this process's recent decisions, which watchers read at their own pace.

Each watcher has a cursor instead of a queue, so a slow watcher costs no memory: it receives a `Gap`. Recording a
decision never blocks.
"""

import re
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from berth_server.api.decisions import Basis, Decision, DecisionsRequest, DecisionsResult, Gap, Result
from berth_server.api.errors import FieldViolation, PlacementError, Reason
from berth_server.objects.clock import Clock
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.observability.tracing import Tracer
from berth_server.placement.context.notifier import Notifier
from berth_server.state.cluster import ClusterState

CAPACITY: Final = 2048
MAX_PLACEMENTS: Final = 32_768
"""The limit on placements across all stored decisions. One gang can have thousands."""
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
        # The ring has the decisions after the number `dropped`. The watcher has seen those up to the number `seen`.
        dropped = self._newest - len(self._kept)
        prefix, seen = _parse(request.since_id) if request.since_id else (self._prefix, dropped)
        gap = None
        # The cursor is not from this process, as after a failover. So the number of missed decisions is unknown.
        if prefix != self._prefix or seen > self._newest:
            gap = Gap(0, self._id(dropped))  # the count 0 means "unknown"
            seen = dropped
        elif seen < dropped:
            gap = Gap(dropped - seen, self._id(dropped))
            seen = dropped
        decisions = [
            decision
            for decision in islice(self._kept, seen - dropped, None)
            if not request.namespace or request.namespace == decision.namespace
        ]
        return DecisionsResult(decisions, self._id(self._newest), gap, request.namespace)

    def _id(self, number: int) -> str:
        return f"{self._prefix}-{number}"

    def _keep(self, decision: Decision) -> None:
        kept = self._kept
        self._placements += decision.result.size
        while kept and (len(kept) >= CAPACITY or self._placements > MAX_PLACEMENTS):
            self._placements -= kept.popleft().result.size
        kept.append(decision)


def _parse(decision_id: str) -> tuple[str, int]:
    """Return the prefix and the sequence number of an id. Raises PlacementError INVALID_FIELD."""
    match = _ID.fullmatch(decision_id)
    if match is None:
        description = "must be the id of a decision, such as 3f9a1c2e-42, or empty"
        violations = [FieldViolation("since_id", description)]
        raise PlacementError(Reason.INVALID_FIELD, f"since_id: {description}.", violations=violations)
    return match[1], int(match[2])
