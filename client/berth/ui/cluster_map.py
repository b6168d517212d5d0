"""Lays out Nodes or Runtime Pods as a map: one card for each topology domain, one tile for each candidate.

A map shows a single resource. For example, a map of GPUs by rack has a card for each rack, and in the card a tile for
each Node, with a bar of the used, reserved and free GPUs. The pages read an `Inventory` and pass it to `map_of`. This
module calls no server.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from os.path import commonprefix
from typing import Final

from berth.amounts import rounded
from berth.v1 import resources_pb2 as pb
from berth.v1.inspection_service_pb2 import CandidateSummary

POOL = "(runtime)"
NODE = "(node)"
NOTHING = "(nothing)"
"""The groupings that are not labels. A label key cannot contain parentheses."""
MAX_ROWS: Final = 400
"""A map with more candidates shows each as a small square instead of a row."""
# The limits for one page of a map.
MAX_TILES: Final = 6000
MAX_DOMAINS: Final = 300
_MAX_SLOTS: Final = 16
_NAME_WIDTH: Final = 16
"""About how many characters of a name fit on a tile."""
_HOSTNAME: Final = "kubernetes.io/hostname"


@dataclass(slots=True)
class Tile:
    """The use of one resource on one candidate. `used` excludes `reserved`.

    `unavailable` is the reason why the candidate takes no new item, such as Cordoned, or empty. `placed` counts the
    items that a simulation puts here. `change` is `new` or `drained` if the simulation adds or drains the Node.
    """

    name: str
    namespace: str
    capacity: int
    used: int
    reserved: int = 0
    unavailable: str = ""
    placed: int = 0
    change: str = ""
    taints: Sequence[str] = ()
    """The taints that keep Pods away, which are all but PreferNoSchedule."""

    @property
    def free(self) -> int:
        """What a new item can get."""
        return 0 if self.unavailable or self.change == "drained" else max(self.capacity - self.used - self.reserved, 0)

    @property
    def is_overcommitted(self) -> bool:
        """Whether the use exceeds the capacity."""
        return self.used > self.capacity

    @property
    def slots(self) -> int:
        """The number of segments of the bar, for a small whole capacity such as 8 GPUs; otherwise 0."""
        return self.capacity if self.capacity <= _MAX_SLOTS else 0


@dataclass(slots=True)
class Domain:
    """The candidates with one value of the grouping label. `value` is None for those without the label."""

    value: str | None
    tiles: list[Tile] = field(default_factory=list)

    @property
    def capacity(self) -> int:
        """The total capacity."""
        return sum(tile.capacity for tile in self.tiles)

    @property
    def free(self) -> int:
        """The total that new items can get."""
        return sum(tile.free for tile in self.tiles)

    @property
    def largest(self) -> int:
        """The most that one item can get."""
        return max((tile.free for tile in self.tiles), default=0)

    @property
    def is_fragmented(self) -> bool:
        """Whether a whole candidate's capacity is free in total, while each candidate has at most half of that.

        For example, four Nodes with 8 GPUs each have 2 free. That makes 8 free GPUs, but a Pod can get only 2.
        """
        size = max((tile.capacity for tile in self.tiles if not tile.unavailable), default=0)
        is_one_candidate_free = 0 < size <= self.free
        return is_one_candidate_free and self.largest * 2 <= size


@dataclass(frozen=True, slots=True)
class Inventory:
    """The candidates of one kind of item (`Pod` or `Run`), their reservations, and the labels of Nodes by name."""

    kind: str
    candidates: Sequence[CandidateSummary]
    reservations: Sequence[pb.Reservation] = ()
    labels: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    notes: Sequence[str] = ()

    def resources(self) -> list[str]:
        """Return the resources that some candidate has, in the order in which the page offers them.

        `runs`, GPUs and cpu come first. A resource that at least half of the candidates lack comes last, because its
        map would be nearly empty.
        """
        owners = Counter[str]()
        for row in self.candidates:
            owners.update(name for name, use in row.resources.items() if use.capacity)

        def rank(name: str) -> tuple[bool, bool, bool, bool, str]:
            is_rare = 2 * owners[name] <= len(self.candidates)
            # False sorts before True.
            return is_rare, name != "runs", not name.endswith("gpu"), name != "cpu", name

        return sorted(owners, key=rank)

    def groupings(self) -> list[str]:
        """Return what the map can be grouped by, the default first. Rack and zone labels precede the other labels."""
        keys = {key for candidate in self.candidates for key in self.labels.get(candidate.node, ())} - {_HOSTNAME}
        racks = sorted(key for key in keys if key.endswith("rack"))
        zones = sorted(key for key in keys if key.endswith("zone"))
        topology = racks + zones
        of_runs = [POOL, NODE] if self.kind == "Run" else []
        return [*of_runs, *topology, NOTHING, *sorted(keys.difference(topology))]

    def value(self, candidate: CandidateSummary, by: str) -> str | None:
        """Return the candidate's domain under the grouping `by`, or None if the candidate's Node lacks that label."""
        if by == POOL:
            return f"{candidate.namespace}/{candidate.runtime}"
        if by == NODE:
            return candidate.node or None
        return self.labels.get(candidate.node, {}).get(by)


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
        """Format an amount of the resource. Cores get one decimal, because millicores do not fit a tile."""
        if (self.kind, self.resource) == ("Pod", "cpu") and value > 1000:
            tenths_of_cores = value // 100
            return f"{tenths_of_cores / 10:.1f}".removesuffix(".0")
        return rounded(self.kind, self.resource, value)

    def short_names(self) -> dict[str, str]:
        """Return a label that fits a tile for each candidate's name.

        Generated names differ at their end, or just before their DNS domain. So the first abbreviation that keeps all
        names distinct is used: the end of the host name, the end of the whole name, or its start and end.
        """
        names = {tile.name for tile in self.whole.tiles}
        for shorten in (_end_of_host, _end, _start_and_end):
            short = {name: shorten(name) if len(name) > _NAME_WIDTH else name for name in names}
            if len(set(short.values())) == len(names):
                return short
        # The names differ only in the middle, so drop the start that the long names share.
        shared = len(commonprefix([name for name in names if len(name) > _NAME_WIDTH]))  # noqa: RUF071 - no paths
        return {
            name: f"…{name[shared:]}" if shared and len(name) > max(_NAME_WIDTH, shared) else name for name in names
        }

    def mark(self, placed: Mapping[str, int]) -> None:
        """Record how many items would go to each candidate, by its name."""
        for tile in self.whole.tiles:
            tile.placed = placed.get(tile.name, 0)

    def pages(self) -> list[list[Domain]]:
        """Split the domains so that each page stays small."""
        pages: list[list[Domain]] = [[]]
        tiles = 0
        for domain in self.domains:
            if pages[-1] and (len(pages[-1]) == MAX_DOMAINS or tiles + len(domain.tiles) > MAX_TILES):
                pages.append([])
                tiles = 0
            pages[-1].append(domain)
            tiles += len(domain.tiles)
        return pages


def map_of(inventory: Inventory, resource: str = "", by: str = "", *, search: str = "") -> Map:
    """Build the map. An empty `resource` or `by` selects the default. `search` is a part of the candidates' names."""
    resource = resource or next(iter(inventory.resources()), "")
    by = by or inventory.groupings()[0]
    held, kept = _reserved(inventory.reservations, resource)
    domains: defaultdict[str | None, list[Tile]] = defaultdict(list)
    for candidate in (summary for summary in inventory.candidates if search in summary.candidate.name):
        use = candidate.resources.get(resource)
        uid = candidate.candidate.uid
        capacity, total = (use.capacity, use.used) if use is not None else (0, 0)
        # The server counts held capacity as used, and capacity that is kept for a waiting item as free.
        used = max(total - held[uid], 0)
        free = max(capacity - total, 0)
        reserved = (total - used) + min(kept[uid], free)
        # An available Node has a `restriction`, such as Cordoned, if it takes only Pods that tolerate its state.
        unavailable = candidate.restriction if candidate.available else candidate.reason or "Unavailable"
        tile = Tile(candidate.candidate.name, candidate.namespace, capacity, used, reserved, unavailable)
        tile.taints = [taint for taint in candidate.taints if not taint.endswith(":PreferNoSchedule")]
        domains[inventory.value(candidate, by)].append(tile)
    ordered = sorted(domains, key=lambda value: (value is None, value))
    return Map(inventory.kind, resource, by, [Domain(value, domains[value]) for value in ordered])


def _end_of_host(name: str) -> str:
    return _end(name.partition(".")[0])


def _end(name: str) -> str:
    """Keep the end of a name. A name that is only one character too long stays whole."""
    kept = _NAME_WIDTH - 1  # the ellipsis takes a character
    return name if len(name) <= _NAME_WIDTH + 1 else f"…{name[-kept:]}"


def _start_and_end(name: str) -> str:
    start = _NAME_WIDTH // 2
    end = start - 1  # the ellipsis takes a character
    return f"{name[:start]}…{name[-end:]}"


def _reserved(reservations: Iterable[pb.Reservation], resource: str) -> tuple[Counter[str], Counter[str]]:
    """Return two amounts of the resource for each candidate, by UID.

    The first is held by ordinary reservations. The second is kept for waiting items by standing reservations.
    """
    held = Counter[str]()
    kept = Counter[str]()
    for reservation in reservations:
        amounts = kept if reservation.state == pb.RESERVATION_STATE_STANDING else held
        amounts[reservation.candidate.uid] += reservation.requests.get(resource, 0)
    return held, kept
