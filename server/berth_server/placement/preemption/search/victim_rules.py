"""What a search must know besides the cluster state: the rules for victims, and what is already under way.

The search reads no settings and remembers no earlier preemption, so its caller passes both in as `VictimRules`. For
example, a Pod was evicted a moment ago, and the watch still shows it as running. `InFlight.evicting` keeps the next
search from evicting it again, and `InFlight.spent` charges that eviction to its PodDisruptionBudget.

With the defaults, any item of lower priority may be evicted, and nothing is under way.
"""

from collections.abc import Callable, Iterable, Mapping
from collections.abc import Set as AbstractSet

import msgspec

from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.state.domains import WHOLE_POOL
from berth_server.state.reservation_records import Reservation
from berth_server.state.view import View


class InFlight(Frozen):
    """What this process knows of earlier preemptions and of reservations, and the watches do not show."""

    evicting: AbstractSet[str] = frozenset()
    """The UIDs of earlier victims that the watch does not show as terminating yet."""
    spent: Mapping[tuple[str, int], int] = msgspec.field(default_factory=dict)
    """The evictions that a budget's status does not show yet, by the budget's UID and version."""
    protects: Callable[[Item], bool] = lambda _: False
    """Whether an item must not be chosen, for example because the API server has refused to evict it."""
    pre_binding: AbstractSet[str] = frozenset()
    """The UIDs of the reserved items that wait for their claims. Those of lower priority give way if needed."""
    revocable: Mapping[str, Reservation] = msgspec.field(default_factory=dict)
    """The reservations of callers, by the item's UID. Such an item is chosen as if it ran, but only loses its place."""
    waited_in_vain: AbstractSet[str] = frozenset()
    """The UIDs of the preemptors for which the devices or volumes of ended items were not released in time."""
    may_taint: bool = True
    """False while the API server refuses the taints of preemptions."""
    stuck: AbstractSet[str] = frozenset()
    """The UIDs of the terminating items that the server has given up on, whatever the wall clock says."""


class VictimRules(Frozen):
    """What limits the choice of victims, besides priority."""

    # A placed item can keep a pending one off other candidates too, for example by an anti-affinity for a zone.
    blocking_keys: Callable[[Item, Item], Iterable[str]] = lambda _placed, _pending: ()
    """Returns the topology keys of anti-affinity terms and spread constraints between a placed and a pending item."""
    blocking_candidates: Callable[[Item, View], Iterable[str]] = lambda _pending, view: view.columns.uids
    """Returns the UIDs of the candidates that may run an item with `blocking_keys` for the pending one."""
    blocking_filters: AbstractSet[str] = frozenset()
    """The names of the filters whose rejections end only if an item with `blocking_keys` goes."""
    reach_of: Callable[[Item, Item], Iterable[str]] = lambda _placed, _pending: (WHOLE_POOL,)
    """Returns the topology keys within whose domains a placed item matters to a pending one, for good or bad."""
    reach_filters: AbstractSet[str] = frozenset()
    """The names of the filters that `reach_of` describes."""

    can_evict: Callable[[Item], bool] = lambda _: True
    """Whether an item of lower priority may be a victim."""
    can_await: Callable[[Item], bool] = lambda _: True
    """Whether a plan may count on the capacity of an item that is leaving."""
    hard_budgets: bool = False
    """Whether no eviction may exceed a budget."""
    in_flight: InFlight = msgspec.field(default_factory=InFlight)
