"""The cluster page: Nodes or Runtime Pods as a map."""

from dataclasses import dataclass, field
from typing import Any, Final

from berth import listing
from berth.cli.failures import skip_if_unavailable
from berth.cli.get import columns
from berth.errors import PermissionDeniedError
from berth.no_driver import NO_DRIVER, NO_DRIVER_NOTE
from berth.ui.cluster_map import POOL, Domain, Inventory, Map, map_of
from berth.ui.labels import node_labels
from berth.ui.pages.page import Page, Query, first, page_index
from berth.ui.source import Reading, Source
from berth.v1.inspection_service_pb2 import (
    CandidateSummary,
    GetServerInfoResponse,
    ListPodsResponse,
    ListRunsResponse,
    PodSummary,
    RunSummary,
    RuntimeSummary,
)
from berth.v1.resources_pb2 import Reservation, ReservationState

_MAX_RESERVATIONS: Final = 5000
_MAX_ITEMS: Final = 500


async def show(source: Source, query: Query) -> Page:
    """Show the map, with the details of one candidate if the query names one.

    The query may have `kind` (Pod or Run), `resource`, `by` (the grouping), `search`, `page`, and `domain` to show a
    single domain, which is `of` the grouping that the form had. `name` selects a candidate, and `in` is the
    namespace of that candidate.
    """
    if query.get("of", query.get("by")) != query.get("by"):  # the user has chosen a grouping with other domains
        query = {name: value for name, value in query.items() if name != "domain"}
    asked_kind = query.get("kind")
    kinds = _kinds_with_tabs(await source.info(), asked_kind)
    kind = _choose_kind(kinds, asked_kind)
    try:
        reading = await inventory_of(source, kind, query["namespace"])
    except PermissionDeniedError:
        # Nodes need a cluster-wide right. A tenant may still list the Runtime Pods of its namespace.
        if asked_kind or kinds != ["Pod", "Run"]:
            raise
        kind = "Run"
        reading = await inventory_of(source, kind, query["namespace"])
    inventory = reading.value

    layout = _build_map(inventory, query)
    pools: Pools = {}
    if kind == "Run" and layout.by == POOL:
        pools = await _pools_of(source, query["namespace"])
        _add_pools_without_pods(layout, pools, query)
    lacks_driver = any(NO_DRIVER in pool.backlog.blocked for pool in pools.values())
    pages = layout.pages()
    chosen = _find_candidate(inventory, query.get("in", ""), query.get("name"))
    values: dict[str, Any] = {
        "domain": query.get("domain"),
        "inventory": inventory,
        "notes": [NO_DRIVER_NOTE, *inventory.notes] if lacks_driver else inventory.notes,
        "map": layout,
        "pools": pools,
        "kinds": kinds,
        "pages": pages,
        "number": page_index(query.get("page"), len(pages)),
        "chosen": chosen,
        "reservations": [],
    }
    if chosen is not None:
        values["reservations"] = _reservations_on(chosen, inventory)
        values["placed"] = await _items_placed_on(chosen, source, kind)
    return Page("cluster.html", "Cluster", values, reading)


def _kinds_with_tabs(info: GetServerInfoResponse, asked_kind: str | None) -> list[str]:
    """Return the kinds of items whose candidates get a tab: `Pod` for Nodes, and `Run` for Runtime Pods."""
    # The server has a view of each kind that it wants to watch. `absent` says why it cannot list that kind.
    object_counts = {view.kind: view.objects for view in info.views if not view.absent}
    watches_runs = "Run" in object_counts
    watches_nodes = "pods" in info.counts  # only a server that watches Pods and Nodes counts Pods
    if not watches_nodes:
        return ["Run"] if watches_runs else []
    if not watches_runs:
        return ["Pod"]

    # Beside the tab for Nodes, an empty tab for Runtime Pods is hidden, unless the URL asks for it.
    # The server counts Nodes and Runtime Pods together, as candidates.
    runtime_pod_count = info.counts.get("candidates", 0) - object_counts.get("Node", 0)
    if asked_kind == "Run" or info.counts.get("runs") or runtime_pod_count != 0:
        return ["Pod", "Run"]
    return ["Pod"]


def _choose_kind(kinds: list[str], asked_kind: str | None) -> str:
    if asked_kind is not None and asked_kind in kinds:
        return asked_kind
    return kinds[0] if kinds else "Pod"


def _build_map(inventory: Inventory, query: Query) -> Map:
    layout = map_of(inventory, query.get("resource", ""), query.get("by", ""), search=query.get("search", ""))
    if "domain" in query:
        layout.domains = [domain for domain in layout.domains if domain.key == query["domain"]]
    return layout


Pools = dict[str, RuntimeSummary]
"""The summary of each pool by `namespace/runtime`."""


async def _pools_of(source: Source, namespace: str) -> Pools:
    reading = await source.read(("runtimes", namespace), lambda: _read_pools(source, namespace))
    return reading.value


async def _read_pools(source: Source, namespace: str) -> Pools:
    rows = listing.runtimes(source.client, namespace=namespace)
    return {f"{row.namespace}/{row.name}": row async for row in rows}


def _add_pools_without_pods(layout: Map, pools: Pools, query: Query) -> None:
    if not query.get("search"):
        names = [name for name, pool in pools.items() if not pool.pods]
        layout.domains += [Domain(name) for name in names if query.get("domain", name) == name]


def _find_candidate(inventory: Inventory, namespace: str, name: str | None) -> CandidateSummary | None:
    for summary in inventory.candidates:
        if summary.namespace == namespace and summary.candidate.name == name:
            return summary
    return None


def _reservations_on(summary: CandidateSummary, inventory: Inventory) -> list[tuple[Reservation, str]]:
    """Return each reservation on a candidate, with the name of the reservation's state."""
    return [
        (reservation, columns.enum_name(ReservationState, reservation.state))
        for reservation in inventory.reservations
        if reservation.candidate.uid == summary.candidate.uid
    ]


@dataclass(slots=True)
class PlacedItems:
    """The Pods or Runs that use capacity on a candidate, and why some may be missing."""

    items: list[PodSummary | RunSummary] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


async def _items_placed_on(summary: CandidateSummary, source: Source, kind: str) -> PlacedItems:
    cache_key = ("placed", kind, summary.namespace, summary.candidate.name)
    reading = await source.read(cache_key, lambda: _read_placed(source, kind, summary))
    return reading.value


async def _read_placed(source: Source, kind: str, candidate: CandidateSummary) -> PlacedItems:
    placed = PlacedItems()
    name = candidate.candidate.name
    with skip_if_unavailable(placed.notes, f"its {kind}s"):
        page: ListPodsResponse | ListRunsResponse
        if kind == "Pod":
            page = await source.client.list_pods(candidate=name, page_size=_MAX_ITEMS)
            placed.items += page.pods
        else:
            page = await source.client.list_runs(namespace=candidate.namespace, candidate=name, page_size=_MAX_ITEMS)
            placed.items += page.runs
        if page.next_page_token:
            placed.notes.append(f"It may have more {kind}s than these.")
    return placed


async def inventory_of(source: Source, kind: str, namespace: str) -> Reading[Inventory]:
    """Return the Nodes if `kind` is Pod, or else the Runtime Pods of a namespace ("" for all)."""
    scope = namespace if kind == "Run" else ""  # Nodes have no namespace
    # The longer a read takes, the longer its result is reused. Fill the cache of labels first, so that their time does
    # not delay the next refresh of the list.
    await node_labels(source)
    return await source.read(("cluster", kind, scope), lambda: read_inventory(source, kind, scope))


async def read_inventory(source: Source, kind: str, namespace: str) -> Inventory:
    """Like `inventory_of`, without the cache."""
    candidates = [row async for row in listing.candidates(source.client, kind=kind, namespace=namespace)]
    node_names = [candidate.node for candidate in candidates] if kind == "Pod" else []
    labels = await node_labels(source, node_names)
    notes = [labels.problem] if labels.problem else []

    reservations: list[Reservation] = []
    with skip_if_unavailable(notes, "reservations"):
        reservations = await first(listing.reservations(source.client, namespace=namespace), _MAX_RESERVATIONS)
    if len(reservations) == _MAX_RESERVATIONS:
        notes.append(f"Only the oldest {_MAX_RESERVATIONS} reservations are marked.")
    return Inventory(kind, candidates, reservations, labels.by_node, notes)
