"""When to stop taking keys: too many writes are unsettled, or the API server refuses one item after the other.

Going on would only add load: each attempt takes room, is refused, and gives the room back. Each kind has its own brake,
because each is written with its own right. A brake is reported once, with the remedy, and probed with one item at a
time until a bind succeeds. Only refusals of attempts count, not those of what an outside caller asked for.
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
    """The refusals of one kind. `cause`, `in_a_row` and `items` describe those since its last successful bind."""

    cause: str = ""
    in_a_row: int = 0
    items: set[str] = field(default_factory=set)
    bound: int = 0
    bound_before: dict[str, int] = field(default_factory=dict)
    """Item UID -> how many binds had succeeded when it was first refused."""


@dataclass(slots=True)
class _Brake:
    """A brake that is on. `probe`: the key in flight whose write is not refused yet. `probed`: keys that had a turn."""

    reason: str
    probe_at: float = 0.0
    probe: str = ""
    probed: set[str] = field(default_factory=set)


class CircuitBreaker:
    """Watches the outcomes of binds. Written by `placement.bind` and `placement.work`."""

    def __init__(self, reservations: Reservations, clock: Clock, schedule_wakeup: ScheduleWakeup) -> None:
        """`schedule_wakeup` is told when the next probe may go."""
        self._reservations = reservations
        self._clock = clock
        self._schedule_wakeup = schedule_wakeup
        self._refusals: defaultdict[str, _Refusals] = defaultdict(_Refusals)
        self._on: dict[str, _Brake] = {}

    # --- outcomes -------------------------------------------------------------------------------------------------

    def bound(self, item: Item) -> None:
        """A bind succeeded, which releases the brake of its kind."""
        refusals = self._refusals[item.kind]
        refusals.bound += 1
        refusals.bound_before.pop(item.uid, None)
        refusals.cause = ""
        self._on.pop(item.kind, None)

    def refused(self, item: Item, error: KubeError, rights: str) -> bool:
        """A bind of an attempt was refused; return whether that engages the brake. Conflicts and throttling never do.

        `rights`: what a bind writes, as RBAC names it.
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
        remedy = f"the rights on {rights} and the admission webhooks" if error.code else "the way to the API server"
        # Every caller may read this. The error's own text names an item of some tenant, and goes to the log only.
        self._on[item.kind] = brake = _Brake(
            f"the API server refused {refusals.in_a_row} binds of {len(refusals.items)} items in a row"
            f" ({cause}): check {remedy}; one bind is tried every few seconds"
        )
        self._wait_for_probe(brake)
        return True

    def is_alone(self, uid: str) -> bool:
        """Whether the item is refused while others of its kind are bound."""
        return any(
            each.bound > each.bound_before.get(uid, each.bound) and kind not in self._on
            for kind, each in self._refusals.items()
        )

    def forget(self, uid: str) -> None:
        """The item waits no more."""
        for refusals in self._refusals.values():
            refusals.bound_before.pop(uid, None)
        for brake in self._on.values():
            brake.probed.discard(uid)

    # --- taking keys ----------------------------------------------------------------------------------------------

    def reason(self, kind: str = "") -> str:
        """Why keys of that kind (default: of any kind) are not taken, with the remedy; empty: they are."""
        return "; ".join(brake.reason for name, brake in self._on.items() if kind in {"", name}) or self.unsettled()

    def unsettled(self) -> str:
        """Why no key at all is taken, not even a probe; empty: not so many writes are unsettled."""
        if len(self._reservations) < MAX_UNCONFIRMED:
            return ""
        unconfirmed = sum(each.state is State.UNCONFIRMED for each in self._reservations)
        if unconfirmed < MAX_UNCONFIRMED:
            return ""
        return f"{unconfirmed} writes of unknown outcome wait to be settled: check the way to the API server"

    def paused(self) -> set[str]:
        """Return the kinds whose brake is on and whose next probe is not due."""
        return {kind for kind, brake in self._on.items() if self._clock.monotonic() < brake.probe_at}

    def room(self, wanted: int) -> tuple[int, set[str]]:
        """Return how many keys may be taken now, at most `wanted`, and the keys that probes have tried already."""
        if self.unsettled():
            return 0, set()
        due = [brake for brake in self._on.values() if brake.probe_at <= self._clock.monotonic()]
        return min(wanted, 1) if due else wanted, {uid for brake in due for uid in brake.probed}

    def taken(self, kind: str, uid: str) -> None:
        """A key was taken. If the brake of its kind is on, it is the probe, and the next one waits."""
        if brake := self._on.get(kind):
            if uid in brake.probed:
                # Every item that waits had its turn.
                brake.probed.clear()
            brake.probe = uid
            brake.probed.add(uid)
            self._wait_for_probe(brake)

    def ended(self, uid: str) -> None:
        """The attempt of a key is over. A probe that found no room has tested nothing: the next one goes at once."""
        for brake in self._on.values():
            if brake.probe == uid:
                brake.probe, brake.probe_at = "", -inf
                brake.probed.discard(uid)

    def next_probe(self) -> float:
        """Monotonic time at which the next probe falls due; infinity: none is waited for."""
        return min((self._on[kind].probe_at for kind in self.paused()), default=inf) if self._on else inf

    def _wait_for_probe(self, brake: _Brake) -> None:
        brake.probe_at = self._clock.monotonic() + PROBE_SECONDS
        self._schedule_wakeup(brake.probe_at)
