"""Lays out Nodes or Runtime Pods as a map: one card for each topology domain, one tile for each candidate.

A map shows a single resource. For example, a map of GPUs by rack has a card for each rack, and in the card a tile for
each Node, with a bar of the used, reserved and free GPUs. The pages read an `Inventory` and pass it to `map_of`. This
module calls no server.

A `Map` has `Domain`s, and a Domain has `Tile`s. `map_of` fills them with the cluster as it is. A page that shows a plan
or a simulation then changes the tiles: it marks where items would go, and which Nodes would be added or drained.

A tile is narrow, so `shorten_names` cuts the names of the candidates to fit.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from os.path import commonprefix
from typing import Final, NamedTuple

from berth.amounts import rounded, side_by_side
from berth.v1 import resources_pb2 as pb
from berth.v1.group_service_pb2 import DomainResult
from berth.v1.inspection_service_pb2 import CandidateSummary
from berth.v1.simulation_pb2 import SimulationResult

# A map is grouped by the key of a Node label, or by one of these. A label key cannot contain parentheses.
POOL = "(runtime)"
"""A card for the Runtime Pods of each runtime in each namespace."""
NODE = "(node)"
"""A card for the Runtime Pods on each Node."""
NOTHING = "(nothing)"
"""A single card for all candidates."""
NO_LABEL = "(none)"
"""In a link, the domain of the candidates that lack the label. An empty string is a value, as for a Node's role."""

MAX_ROWS: Final = 400
"""A map with more candidates shows each as a small square instead of a row."""
# The limits for one page of a map.
MAX_TILES: Final = 6000
MAX_DOMAINS: Final = 300
_MAX_SEGMENTS: Final = 16
"""The most segments into which a tile's bar is divided, such as one for each GPU."""
_HOSTNAME: Final = "kubernetes.io/hostname"

_NAME_WIDTH: Final = 16
"""About how many characters of a name fit on a tile."""


def map_of(inventory: "Inventory", resource: str = "", by: str = "", *, search: str = "") -> "Map":
    """Build the map. An empty `resource` or `by` selects the default. `search` is a part of the candidates' names."""
    shown_resource = resource or _default_resource(inventory)
    grouping = by or inventory.groupings()[0]
    reserved = _sum_reservations(inventory.reservations, shown_resource)

    tiles_by_domain: defaultdict[str | None, list[Tile]] = defaultdict(list)
    for candidate in inventory.candidates:
        if search in candidate.candidate.name:
            tile = _build_tile(candidate, shown_resource, reserved)
            tiles_by_domain[inventory.domain_of(candidate, grouping)].append(tile)

    domains = [Domain(value, tiles) for value, tiles in tiles_by_domain.items()]
    # The candidates without the label come last.
    domains.sort(key=lambda domain: (domain.value is None, domain.value))
    return Map(inventory.kind, shown_resource, grouping, domains)


@dataclass(frozen=True, slots=True)
class Inventory:
    """The candidates of one kind of item (`Pod` or `Run`), their reservations, and the labels of Nodes by name."""

    kind: str
    candidates: Sequence[CandidateSummary]
    reservations: Sequence[pb.Reservation] = ()
    labels: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    notes: Sequence[str] = ()
    """Sentences for the page about what could not be read, or was read only in part."""

    def resources(self) -> list[str]:
        """Return the resources that some candidate has, in the order in which the page offers them.

        `runs`, GPUs and cpu come first. A resource that at least half of the candidates lack comes last, because its
        map would be nearly empty.
        """
        candidates_having = Counter[str]()
        for candidate in self.candidates:
            candidates_having.update(
                name for name, use in candidate.resources.items() if use.capacity or name == "runs"
            )

        def sort_key(resource: str) -> tuple[bool, int, str]:
            is_rare = 2 * candidates_having[resource] <= len(self.candidates)
            return is_rare, _rank_of_resource(resource), resource

        return sorted(candidates_having, key=sort_key)

    def groupings(self) -> list[str]:
        """Return what the map can be grouped by, the default first. Rack and zone labels precede the other labels."""
        label_keys: set[str] = set()
        for candidate in self.candidates:
            label_keys.update(self.labels.get(candidate.node, ()))
        label_keys.discard(_HOSTNAME)

        rack_keys = sorted(key for key in label_keys if key.endswith("rack"))
        zone_keys = sorted(key for key in label_keys if key.endswith("zone"))
        other_keys = sorted(label_keys.difference(rack_keys, zone_keys))
        run_groupings = [POOL, NODE] if self.kind == "Run" else []
        return [*run_groupings, *rack_keys, *zone_keys, NOTHING, *other_keys]

    def domain_of(self, candidate: CandidateSummary, by: str) -> str | None:
        """Return the candidate's domain under the grouping `by`, or None if the candidate's Node lacks that label."""
        if by == POOL:
            return f"{candidate.namespace}/{candidate.runtime}"
        if by == NODE:
            return candidate.node or None
        # No Node has the label NOTHING, so that grouping puts all candidates into the domain None.
        return self.labels.get(candidate.node, {}).get(by)


def _rank_of_resource(resource: str) -> int:
    if resource == "runs":
        return 0
    if resource.endswith("gpu"):
        return 1
    if resource == "cpu":
        return 2
    return 3


@dataclass(slots=True)
class Tile:
    """The use of one resource on one candidate."""

    name: str
    namespace: str
    capacity: int
    used: int
    """What the assigned items use, without `reserved`."""
    reserved: int = 0
    unavailable: str = ""
    """Why the candidate takes no new item, such as Cordoned. Empty if it takes them."""
    placed: int = 0
    """How many items a plan or a simulation would put here."""
    change: str = ""
    """`new` or `drained` if a simulation adds or drains the Node, and otherwise empty."""
    taints: Sequence[str] = ()
    """The taints that keep Pods away, which are all but PreferNoSchedule."""
    may_be_overcommitted: bool = True
    state: str = ""
    """What else there is to know of an available candidate, such as that a session has it."""
    kept_for_jobs: Sequence[str] = ()

    @property
    def free(self) -> int:
        """What a new item can get."""
        if self.unavailable or self.change == "drained":
            return 0
        return max(self.capacity - self.used - self.reserved, 0)

    @property
    def is_overcommitted(self) -> bool:
        """Whether the use exceeds the capacity. A draining Runtime Pod has no slots on purpose."""
        return self.used > self.capacity and self.may_be_overcommitted

    @property
    def segments(self) -> int:
        """The number of segments of the bar, for a small whole capacity such as 8 GPUs; otherwise 0."""
        return self.capacity if self.capacity <= _MAX_SEGMENTS else 0


@dataclass(slots=True)
class Domain:
    """The candidates with one value of the grouping label. `value` is None for those without the label."""

    value: str | None
    tiles: list[Tile] = field(default_factory=list)

    @property
    def key(self) -> str:
        """What selects the domain in a link."""
        return NO_LABEL if self.value is None else self.value

    @property
    def capacity(self) -> int:
        """The total capacity."""
        return sum(tile.capacity for tile in self.tiles)

    @property
    def free(self) -> int:
        """The total that new items can get."""
        return sum(tile.free for tile in self.tiles)

    @property
    def unavailable(self) -> int:
        """The capacity of the candidates that take no new item."""
        return sum(tile.capacity for tile in self.tiles if tile.unavailable)

    @property
    def most_free_on_one(self) -> int:
        """The most that one item can get."""
        return max((tile.free for tile in self.tiles), default=0)

    @property
    def is_fragmented(self) -> bool:
        """Whether a whole candidate's capacity is free in total, while each candidate has at most half of that.

        For example, four Nodes with 8 GPUs each have 2 free. That makes 8 free GPUs, but a Pod can get only 2.
        """
        size = max((tile.capacity for tile in self.tiles if not tile.unavailable), default=0)
        is_one_candidate_free = 0 < size <= self.free
        return is_one_candidate_free and self.most_free_on_one * 2 <= size


@dataclass(slots=True)
class Map:
    """The domains of one grouping, with the use of one resource."""

    kind: str
    resource: str
    by: str
    domains: list[Domain]

    @property
    def noun(self) -> str:
        """What the page calls a candidate of this map."""
        return "Node" if self.kind == "Pod" else "Runtime Pod"

    @property
    def whole(self) -> Domain:
        """All candidates as one domain."""
        return Domain(None, [tile for domain in self.domains for tile in domain.tiles])

    def amount(self, value: int) -> str:
        """Format an amount of the resource."""
        return _format_amount(self.kind, self.resource, value)

    def share(self, part: int, whole: int) -> tuple[str, str]:
        """Format two amounts of the resource that stand side by side."""
        return format_share(self.kind, self.resource, part, whole)

    def left_out(self, domain: Domain) -> int:
        """Return the capacity that a domain's total leaves out. The use of a pool has no unavailable Pods either."""
        return domain.unavailable if self.kind == "Run" else 0

    def short_names(self) -> dict[str, str]:
        """Return a label that fits a tile for each candidate's name."""
        return shorten_names({tile.name for tile in self.whole.tiles})

    def mark_placements(self, placed: Mapping[str, int]) -> None:
        """Record how many items would go to each candidate, by its name."""
        for tile in self.whole.tiles:
            tile.placed = placed.get(tile.name, 0)

    def pages(self) -> list[list[Domain]]:
        """Split the domains so that each page stays small."""
        full_pages: list[list[Domain]] = []
        page: list[Domain] = []
        tiles_on_page = 0
        for domain in self.domains:
            is_full = len(page) == MAX_DOMAINS or tiles_on_page + len(domain.tiles) > MAX_TILES
            if page and is_full:
                full_pages.append(page)
                page = []
                tiles_on_page = 0
            page.append(domain)
            tiles_on_page += len(domain.tiles)
        return [*full_pages, page]


def format_share(kind: str, resource: str, part: int, whole: int) -> tuple[str, str]:
    """Format two amounts for a tile, so that they look equal only if they are."""
    if kind == "Pod" and resource == "cpu":
        return _format_amount(kind, resource, part), _format_amount(kind, resource, whole)
    return side_by_side(kind, resource, part, whole)


def _format_amount(kind: str, resource: str, value: int) -> str:
    """Format cores exactly, as `3.92`, which is shorter than millicores. Other large amounts are rounded."""
    if kind == "Pod" and resource == "cpu" and value > 1000:
        return f"{value / 1000:.3f}".rstrip("0").removesuffix(".")
    return rounded(kind, resource, value)


def first_lacking_resource(results: Iterable[DomainResult | SimulationResult]) -> str:
    """Return the first resource that an item lacks, or "", which selects the map's default resource."""
    for result in results:
        for reason in result.diagnosis.reasons:
            if reason.lacks:
                return reason.lacks[0].resource
    return ""


def _default_resource(inventory: Inventory) -> str:
    resources = inventory.resources()
    return resources[0] if resources else ""


class _ReservedAmounts(NamedTuple):
    """How much of one resource is reserved on each candidate, by the candidate's UID."""

    ordinary: Counter[str]
    standing: Counter[str]


def _sum_reservations(reservations: Iterable[pb.Reservation], resource: str) -> _ReservedAmounts:
    amounts = _ReservedAmounts(ordinary=Counter(), standing=Counter())
    for reservation in reservations:
        amount = reservation.requests.get(resource, 0)
        if reservation.state == pb.RESERVATION_STATE_STANDING:
            amounts.standing[reservation.candidate.uid] += amount
        else:
            amounts.ordinary[reservation.candidate.uid] += amount
    return amounts


def _build_tile(candidate: CandidateSummary, resource: str, reserved: _ReservedAmounts) -> Tile:
    use = candidate.resources.get(resource)
    capacity = use.capacity if use is not None else 0
    reported_used = use.used if use is not None else 0
    reported_free = max(capacity - reported_used, 0)

    # The server reports reservations as used, except the standing ones on a Node. A tile shows them all as reserved.
    uid = candidate.candidate.uid
    reported_as_used = min(reserved.ordinary[uid] + candidate.kept.get(resource, 0), reported_used)
    reported_as_free = min(reserved.standing[uid], reported_free) if candidate.kind != "Run" else 0
    state = candidate.state or ("Session" if candidate.has_session else "")
    return Tile(
        name=candidate.candidate.name,
        namespace=candidate.namespace,
        capacity=capacity,
        used=reported_used - reported_as_used,
        reserved=reported_as_used + reported_as_free,
        unavailable=_why_unavailable(candidate),
        state=state,
        kept_for_jobs=candidate.kept_for_jobs,
        may_be_overcommitted=candidate.kind != "Run" or candidate.overcommitted,
        taints=[taint for taint in candidate.taints if not taint.endswith(":PreferNoSchedule")],
    )


def _why_unavailable(candidate: CandidateSummary) -> str:
    if not candidate.available:
        return candidate.reason or "Unavailable"
    # An available Node has a `restriction`, such as Cordoned, if it takes only Pods that tolerate its state.
    return candidate.state if candidate.closed else candidate.restriction


def shorten_names(names: set[str]) -> dict[str, str]:
    """Return a label for each name. The first way of shortening that keeps all labels distinct is used.

    Generated names differ at their end, or just before their DNS domain, as `ip-10-0-12-34.ec2.internal` does.
    """
    for shorten in (_keep_end_of_host, _keep_end, _keep_start_and_end):
        labels = _shorten_long_names(names, shorten)
        are_distinct = len(set(labels.values())) == len(names)
        if are_distinct:
            return labels
    return _drop_shared_start(names)


def _shorten_long_names(names: set[str], shorten: Callable[[str], str]) -> dict[str, str]:
    return {name: shorten(name) if len(name) > _NAME_WIDTH else name for name in names}


def _keep_end_of_host(name: str) -> str:
    host, _, _domain = name.partition(".")
    return _keep_end(host)


def _keep_end(name: str) -> str:
    if len(name) <= _NAME_WIDTH + 1:  # a name that is only one character too long stays whole
        return name
    end_length = _NAME_WIDTH - 1  # the ellipsis takes a character
    return f"…{name[-end_length:]}"


def _keep_start_and_end(name: str) -> str:
    start_length = _NAME_WIDTH // 2
    end_length = start_length - 1  # the ellipsis takes a character
    return f"{name[:start_length]}…{name[-end_length:]}"


def _drop_shared_start(names: set[str]) -> dict[str, str]:
    """Drop the start that all long names share. This is the last resort, for names that differ only in the middle."""
    long_names = [name for name in names if len(name) > _NAME_WIDTH]
    shared_length = len(commonprefix(long_names))  # noqa: RUF071 - no paths

    labels = {name: name for name in names}
    for name in long_names:
        if 0 < shared_length < len(name):
            labels[name] = f"…{name[shared_length:]}"
    return labels
