"""Pauses scheduling when too many writes have an unknown outcome, or the API server keeps refusing binds.

Further attempts would only add load. Repeated refusals engage a brake, which stops the queue from handing out keys
(items or group trees). Each kind of item (Pod or Run) has its own brake, because binding each kind needs its own RBAC
permission.

An engaged brake is logged once, with the remedy. It then lets one key through at a time, as a probe, until a bind
succeeds. Only refused binds of keys popped from the queue can engage a brake; direct Bind calls cannot.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from math import inf
from typing import Final

from berth_server.api.ports import KubeError, RefusedError
from berth_server.objects.clock import Clock, ScheduleWakeup
from berth_server.objects.item import Item
from berth_server.state.reservations import Reservations, State

MAX_UNCONFIRMED: Final = 256
REFUSALS_IN_A_ROW: Final = 20
DIFFERENT_ITEMS: Final = 5
PROBE_SECONDS: Final = 5.0


@dataclass(slots=True)
class _Refusals:
    """The refused binds of one kind. `cause`, `in_a_row` and `items` cover the time since a bind last succeeded."""

    cause: str = ""
    in_a_row: int = 0
    items: set[str] = field(default_factory=set)
    bound: int = 0
    bound_before: dict[str, int] = field(default_factory=dict)
    """For each item UID, the value of `bound` when the item was first refused."""


@dataclass(slots=True)
class _Brake:
    """An engaged brake."""

    reason: str
    probe_at: float = 0.0
    probe: str = ""
    """The UID of the probe in flight. It is cleared when the probe's bind is refused."""
    probed: set[str] = field(default_factory=set)
    """The UIDs of the keys that have already served as probes."""


class CircuitBreaker:
    """Tracks the results of binds, and limits which keys the work queue hands out."""

    def __init__(self, reservations: Reservations, clock: Clock, schedule_wakeup: ScheduleWakeup) -> None:
        """`schedule_wakeup` is called with the time of the next probe."""
        self._reservations = reservations
        self._clock = clock
        self._schedule_wakeup = schedule_wakeup
        self._refusals: defaultdict[str, _Refusals] = defaultdict(_Refusals)
        self._on: dict[str, _Brake] = {}

    # --- outcomes -------------------------------------------------------------------------------------------------

    def bound(self, item: Item) -> None:
        """Record a successful bind, which releases the brake of the item's kind."""
        refusals = self._refusals[item.kind]
        refusals.bound += 1
        refusals.bound_before.pop(item.uid, None)
        refusals.cause = ""
        self._on.pop(item.kind, None)

    def refused(self, item: Item, error: KubeError, rights: str) -> bool:
        """Record a refused bind, and return whether it engages the brake. Conflicts and throttling never do.

        `rights` is the RBAC resource that a bind writes.
        """
        if brake := self._on.get(item.kind):
            brake.probe = ""
        if brake or not isinstance(error, RefusedError):
            return False
        refusals, cause = self._refusals[item.kind], f"{error.code} {error.reason}"
        refusals.bound_before.setdefault(item.uid, refusals.bound)
        if cause != refusals.cause:
            refusals.cause, refusals.in_a_row, refusals.items = cause, 0, set()
        refusals.in_a_row += 1
        refusals.items.add(item.uid)
        if refusals.in_a_row < REFUSALS_IN_A_ROW or len(refusals.items) < DIFFERENT_ITEMS:
            return False
        remedy = (
            f"the rights on {rights} and the admission webhooks" if error.code else "the connection to the API server"
        )
        # The error text names a tenant's item, and any caller can read this reason. So only the log gets that text.
        self._on[item.kind] = brake = _Brake(
            f"the API server refused {refusals.in_a_row} binds of {len(refusals.items)} items in a row"
            f" ({cause}): check {remedy}; one bind is tried every few seconds"
        )
        self._wait_for_probe(brake)
        return True

    def is_alone(self, uid: str) -> bool:
        """Whether binds of the same kind have succeeded since this item was first refused."""
        return any(
            each.bound > each.bound_before.get(uid, each.bound) and kind not in self._on
            for kind, each in self._refusals.items()
        )

    def forget(self, uid: str) -> None:
        """Forget an item that is no longer pending."""
        for refusals in self._refusals.values():
            refusals.bound_before.pop(uid, None)
        for brake in self._on.values():
            brake.probed.discard(uid)

    # --- taking keys ----------------------------------------------------------------------------------------------

    def reason(self, kind: str = "") -> str:
        """Return why scheduling of `kind` (default: any kind) is paused, with the remedy, or "" if it is not."""
        return "; ".join(brake.reason for name, brake in self._on.items() if kind in {"", name}) or self.unsettled()

    def unsettled(self) -> str:
        """Return why all keys, even probes, are paused, or "". This happens if too many writes are unconfirmed."""
        if len(self._reservations) < MAX_UNCONFIRMED:
            return ""
        unconfirmed = sum(each.state is State.UNCONFIRMED for each in self._reservations)
        if unconfirmed < MAX_UNCONFIRMED:
            return ""
        return f"{unconfirmed} writes have an unknown outcome: check the connection to the API server"

    def paused(self) -> set[str]:
        """Return the kinds whose brake is engaged and whose next probe is not due yet."""
        return {kind for kind, brake in self._on.items() if self._clock.monotonic() < brake.probe_at}

    def allowance(self, wanted: int) -> tuple[int, set[str]]:
        """Return how many of `wanted` keys may be popped now, and the keys to skip because they were probed."""
        if self.unsettled():
            return 0, set()
        due = [brake for brake in self._on.values() if brake.probe_at <= self._clock.monotonic()]
        return min(wanted, 1) if due else wanted, {uid for brake in due for uid in brake.probed}

    def taken(self, kind: str, uid: str) -> None:
        """Record that a key was popped. If its kind's brake is engaged, the key is the probe."""
        if brake := self._on.get(kind):
            if uid in brake.probed:
                # Every pending item has been probed, so start over.
                brake.probed.clear()
            brake.probe = uid
            brake.probed.add(uid)
            self._wait_for_probe(brake)

    def ended(self, uid: str) -> None:
        """Record the end of an attempt. If it was a probe that sent no bind, allow the next probe at once."""
        for brake in self._on.values():
            if brake.probe == uid:
                brake.probe, brake.probe_at = "", -inf
                brake.probed.discard(uid)

    def next_probe(self) -> float:
        """Return the monotonic time of the next probe, or infinity if none is scheduled."""
        return min((self._on[kind].probe_at for kind in self.paused()), default=inf) if self._on else inf

    def _wait_for_probe(self, brake: _Brake) -> None:
        brake.probe_at = self._clock.monotonic() + PROBE_SECONDS
        self._schedule_wakeup(brake.probe_at)
