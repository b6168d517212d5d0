"""Decides which items a preemption may evict, and which leaving items it may wait for.

A lower priority is not enough to make an item a victim. For example, `preemption.minRunTime` protects a Pod that has
only just started. The search knows nothing about such settings, and gets them from here as `VictimRules`.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from math import inf
from typing import TYPE_CHECKING

from berth_server.config.file import PreemptionConfig
from berth_server.groups.model.faults import MAX_DEPTH
from berth_server.groups.model.foreign_groups import is_unreadable
from berth_server.kinds.pod.preemption import (
    AFFECTED_FILTERS,
    BLOCKING_FILTERS,
    affected_keys,
    blocking_keys,
    blocking_nodes,
    orders_own_volume,
)
from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.item import Item
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.reader import Reader
from berth_server.placement.preemption.search.units import InFlight, VictimRules, disruption_root
from berth_server.state.cluster import ClusterState

if TYPE_CHECKING:
    from berth_server.state.reservation_records import Reservation


class SearchLimits(Frozen):
    """What a search must avoid, because an earlier result was not good enough."""

    max_seconds: float = inf
    """The longest that a victim or an awaited item may take to go."""
    allows: Callable[[Item], bool] = lambda _: True
    """Whether an item may be a victim."""


class TerminationTimes(Frozen):
    """Estimates how long items take to go."""

    config: PreemptionConfig
    now: Callable[[], int]
    """Returns the wall time in microseconds."""

    def is_overdue(self, item: Item) -> bool:
        """Whether a terminating item should have gone long ago."""
        if item.gone_by is None:
            return False
        return self.now() >= item.gone_by + self.config.termination_timeout * SECOND

    def seconds_to_go(self, item: Item) -> float:
        """Return how long an item may take to go, if it is deleted now at the latest."""
        if not item.assigned:
            return 0  # it only gives up its reservation
        if item.gone_by is None:
            return item.grace_seconds
        seconds_left = (item.gone_by - self.now()) / SECOND
        return min(item.grace_seconds, seconds_left)

    def seconds_until_all_gone(self, items: Iterable[Item]) -> float:
        """Return how long the slowest of the items may take to go."""
        return max((self.seconds_to_go(item) for item in items), default=0)


class VictimPolicy:
    """The rules for the victims of one search."""

    def __init__(
        self,
        reader: Reader,
        config: PreemptionConfig,
        in_flight: InFlight,
        times: TerminationTimes,
        limits: SearchLimits,
        *,
        preemptor_priority: int,
        is_for_resize: bool,
    ) -> None:
        self._state = reader.state
        self._kinds = reader.kinds
        self._config = config
        self._in_flight = in_flight
        self._times = times
        self._limits = limits
        self._preemptor_priority = preemptor_priority
        self._latest_start = times.now() - config.min_run_time * SECOND
        """An item that has started later is too young to be evicted."""
        # A kubelet grants a resize without regard to reservations, so ending one would not help a resize.
        self._revocable: Mapping[str, Reservation] = {} if is_for_resize else in_flight.revocable
        """The reservations of callers that a plan may end, by the item's UID."""
        self._tied = set[str]() if is_for_resize else self._uids_tied_by_volume()

    def rules(self) -> VictimRules:
        """Return the policy in the form that the search takes."""
        leaving = self._uids_giving_way().union(self._in_flight.evicting)
        return VictimRules(
            blocking_keys=blocking_keys,
            blocking_candidates=blocking_nodes,
            blocking_filters=BLOCKING_FILTERS,
            affected_keys=affected_keys,
            affected_filters=AFFECTED_FILTERS,
            can_evict=self._can_evict,
            can_await=self._can_await,
            tied=self._tied,
            hard_budgets=self._config.hard_budgets,
            in_flight=replace(self._in_flight, evicting=leaving, revocable=self._revocable),
        )

    def _uids_tied_by_volume(self) -> set[str]:
        """Return the reserved Pods that must be deleted to give way, because their ephemeral volume is ordered.

        If such a Pod only lost its reservation, a local volume would stay on the Node that the preemptor takes, and the
        Pod could run nowhere else. A group of mode `all` is not worth evicting for that, and so is left out. So is a
        Pod that may not be evicted: it still gives way, and does not keep the preemptor off its Node.
        """
        return {
            uid
            for uid, reservation in self._in_flight.pre_binding.items()
            if orders_own_volume(reservation.item, reservation.pre_bound)
            and disruption_root(self._state, reservation.item) is None
            and self._can_evict(self._state.items[uid])
        }

    def _uids_giving_way(self) -> set[str]:
        """Return the other items of lower priority that still wait for their claims. They count as leaving."""
        state = self._state
        uids = set()
        for uid in self._in_flight.pre_binding.keys() - self._tied:
            if state.groups.priority_of(state.items[uid]) < self._preemptor_priority:
                uids.add(uid)
        return uids

    def _can_evict(self, item: Item) -> bool:
        kind = self._kinds.of(item)
        is_run = kind.writes.can_unassign  # a Run is evicted by taking its assignment back
        if is_run and not self._config.runs:
            return False  # Runs are victims only with `preemption.runs`
        if self._is_too_young(item):
            return False
        if item.assigned and not kind.eligibility.can_evict(item):
            return False
        if self._in_flight.protects(item):
            return False  # for example, the API server has lately refused to evict it
        if item.grace_seconds > self._limits.max_seconds:
            return False
        # A revoked reservation frees its place at once, so no other scheduler can take that first.
        if item.uid not in self._revocable and not self._limits.allows(item):
            return False
        # The search compares a member by its PodGroup's priority. If the group states none, the member's own must be
        # lower than the preemptor's too.
        if item.priority >= self._preemptor_priority and not self._has_group_priority(item):
            return False
        # Taking an assignment back fails if the Run starts first, so a group that must go whole could be split.
        could_split_group = is_run and disruption_root(self._state, item) is not None
        return not could_split_group

    def _is_too_young(self, item: Item) -> bool:
        return self._config.min_run_time > 0 and self._start_of(item) > self._latest_start

    def _start_of(self, item: Item) -> int:
        """Return since when an item has had its place, in wall microseconds, or else when it was created."""
        if item.uid in self._revocable:
            return self._revocable[item.uid].created_at  # a caller has only reserved it
        return item.started or item.arrival

    def _has_group_priority(self, item: Item) -> bool:
        """Whether the item's PodGroup states a priority."""
        group = self._state.groups.named(POD_GROUP, item.namespace, item.group or "")
        return group is not None and group.has_priority

    def _can_await(self, item: Item) -> bool:
        """Whether an item that is leaving will be gone soon enough for a preemptor to count on its capacity."""
        if self._times.is_overdue(item) or item.uid in self._in_flight.stuck:
            return False
        return self._times.seconds_to_go(item) <= self._limits.max_seconds


def has_unreadable_group(state: ClusterState, ingest: Ingest, item: Item) -> bool:
    """Whether Berth cannot read the item's PodGroup, or one of that group's ancestors.

    Such a group may have the disruption mode `all`, and evicting one member would then split it.
    """
    kind = POD_GROUP
    name = item.group
    for _ in range(MAX_DEPTH):
        if not name:
            return False

        group = state.groups.named(kind, item.namespace, name)
        if group is None:
            # If Berth watches this kind, the group really does not exist.
            return not _is_watched(ingest, kind)
        # The group was derived from its members, and Berth may not list the other project's PodGroup behind it.
        if is_unreadable(state.related, group.source) and not group.all_together:
            return True

        kind = COMPOSITE_POD_GROUP
        name = group.parent
    return False


def _is_watched(ingest: Ingest, kind: str) -> bool:
    return kind in ingest.watch_caches and ingest.watch_caches[kind].absent is None
