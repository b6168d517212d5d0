"""Renews all holds of one client together, so that its calls do not grow with their number."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

import grpc

from berth.client.placement import PlacementCalls
from berth.client.transport import set_duration
from berth.errors import BerthError, NotFoundError
from berth.v1 import placement_service_pb2 as placement_pb

_MOST_IN_A_CALL: Final = 1000


@dataclass(eq=False)
class Term:
    """What the renewer and one hold know of each other. Times are monotonic seconds."""

    reservation_id: Callable[[], str]
    seconds: float
    owner_token: str
    period: float
    """The longest pause between two renewals."""
    renewed_at: float = field(default_factory=time.monotonic)
    error: BerthError | None = None
    """Why the last renewal has failed, if it has."""
    in_doubt: asyncio.Event = field(default_factory=asyncio.Event)
    """Tells the hold that the server does not know its ID, or is too old to renew in batches."""
    ends: dict[str, BerthError] = field(default_factory=dict)
    """How the server says that the reservation of an ID has ended."""

    def renewed(self) -> None:
        """Start the term again."""
        self.renewed_at = time.monotonic()
        self.error = None


class Renewer:
    """Has a task for as long as it has terms."""

    def __init__(self, client: PlacementCalls) -> None:
        self._client = client
        self._terms: dict[Term, None] = {}
        self._task: asyncio.Task[None] | None = None
        self._period = 0.0
        self._hurry = asyncio.Event()

    def add(self, term: Term) -> None:
        """Start renewing a term."""
        self._terms[term] = None
        if self._task is None:
            self._hurry = asyncio.Event()  # the client may have been opened on another event loop
            self._task = asyncio.create_task(self._run(), name="renew reservations")
        elif term.period < self._period:
            self._hurry.set()

    def discard(self, term: Term) -> None:
        """Stop renewing a term."""
        self._terms.pop(term, None)
        if not self._terms and self._task is not None:
            self._task.cancel()
            self._task = None

    async def _run(self) -> None:
        """Start a round of renewals in each period.

        A round waits for the one before it, so that a slow server gets no more calls. But it waits at most a third of
        the shortest term: a call that was lost lasts until its deadline, and the reservations would expire meanwhile.
        """
        latest: asyncio.Task[None] | None = None
        began = 0.0
        async with asyncio.TaskGroup() as rounds:
            while self._terms:
                await self._pause()
                if latest is None or latest.done() or self._is_overdue(began):
                    began = time.monotonic()
                    latest = rounds.create_task(self._renew_all())

    async def _pause(self) -> None:
        self._period = min(term.period for term in self._terms)
        with suppress(TimeoutError):
            async with asyncio.timeout(self._period):
                await self._hurry.wait()
        self._hurry.clear()

    def _is_overdue(self, began: float) -> bool:
        """Whether the next period would be too late to replace the round that began at this time."""
        shortest = min(term.seconds for term in self._terms)
        return time.monotonic() + self._period > began + shortest / 3

    async def _renew_all(self) -> None:
        terms = list(self._terms)
        for start in range(0, len(terms), _MOST_IN_A_CALL):
            await self._renew(terms[start : start + _MOST_IN_A_CALL])

    async def _renew(self, terms: Sequence[Term]) -> None:
        ids = {term: term.reservation_id() for term in terms}
        try:
            failures = (await self._client.renew_reservations(_renewals(ids))).failures
        except BerthError as error:
            for term in terms:
                term.error = error
                if error.code is grpc.StatusCode.UNIMPLEMENTED:
                    term.in_doubt.set()
            return
        for term, reservation_id in ids.items():
            if reservation_id not in failures:
                term.renewed()
                continue
            term.error = BerthError.from_failure(failures[reservation_id])
            if isinstance(term.error, NotFoundError):
                term.ends.setdefault(reservation_id, term.error)  # a later leader may not know the cause
            if not term.error.passing:  # otherwise the next round repeats the renewal
                term.in_doubt.set()


def _renewals(ids: dict[Term, str]) -> list[placement_pb.Renewal]:
    alike: defaultdict[tuple[float, str], list[str]] = defaultdict(list)
    for term, reservation_id in ids.items():
        alike[term.seconds, term.owner_token].append(reservation_id)
    renewals = []
    for (seconds, owner_token), reservation_ids in alike.items():
        renewal = placement_pb.Renewal(reservation_ids=reservation_ids, owner_token=owner_token)
        set_duration(renewal, "hold", seconds)
        renewals.append(renewal)
    return renewals
