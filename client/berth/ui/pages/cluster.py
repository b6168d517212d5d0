"""The cluster page: Nodes or Runtime Pods as a map."""

from dataclasses import dataclass, field
from typing import Final

from berth import listing
from berth.cli import columns
from berth.cli.failures import skip_if_unavailable
from berth.ui.cluster_map import Inventory, map_of
from berth.ui.labels import node_labels
from berth.ui.pages.page import Page, Query, first
from berth.ui.source import Reading, Source
from berth.v1.inspection_service_pb2 import (
    CandidateSummary,
    GetServerInfoResponse,
    ListPodsResponse,
    ListRunsResponse,
    PodSummary,
    RunSummary,
)
from berth.v1.resources_pb2 import Reservation, ReservationState

_MAX_RESERVATIONS: Final = 5000
_MAX_ITEMS: Final = 500


async def show(source: Source, query: Query) -> Page:
    """Show the map, with the details of one candidate if the query names one.

    The query may have `kind` (Pod or Run), `resource`, `by` (the grouping), `search`, `page`, and `domain` to show a
    single domain. `name` selects a candidate, and `in` is the namespace of that candidate.
    """
    kinds = _kinds(await source.info(), query.get("kind"))
    kind = query["kind"] if query.get("kind") in kinds else next(iter(kinds), "Pod")
    reading = await inventory_of(source, kind, query["namespace"])
    inventory = reading.value
    layout = map_of(inventory, query.get("resource", ""), query.get("by", ""), search=query.get("search", ""))
    if "domain" in query:
        layout.domains = [domain for domain in layout.domains if (domain.value or "") == query["domain"]]
    pages = layout.pages()
    # The URL counts pages from 1. Any value that is no page shows the first.
    page_index = next((index for index in range(len(pages)) if str(index + 1) == query.get("page")), 0)
    named = query.get("in", ""), query.get("name")
    chosen = next(
        (candidate for candidate in inventory.candidates if (candidate.namespace, candidate.candidate.name) == named),
        None,
    )
    reservations = [
        (reservation, columns.enum_name(ReservationState, reservation.state))
        for reservation in inventory.reservations
        if chosen is not None and reservation.candidate.uid == chosen.candidate.uid
    ]
    values = {"inventory": inventory, "map": layout, "kinds": kinds, "pages": pages, "number": page_index}
    values |= {"chosen": chosen, "reservations": reservations}
    if chosen is not None:
        placed = await source.read(("placed", kind, *named), lambda: _read_placed(source, kind, chosen))
        values["placed"] = placed.value
    return Page("cluster.html", "Cluster", values, reading)


def _kinds(info: GetServerInfoResponse, asked: str | None) -> list[str]:
    """Return the kinds of items whose candidates get a tab: `Pod` for Nodes, and `Run` for Runtime Pods.

    If there is a tab for Nodes, an empty tab for Runtime Pods is hidden, unless the URL has `asked` for it.
    """
    # The server has a view of each kind that it wants to watch. `absent` says why it cannot list that kind.
    views = {view.kind: view for view in info.views if not view.absent}
    if "pods" not in info.counts:  # only a server that watches Pods and Nodes counts Pods
        return ["Run"] if "Run" in views else []
    nodes = views["Node"].objects if "Node" in views else 0
    # The count of candidates is that of the Nodes plus that of the Runtime Pods.
    has_runtime_pods = info.counts.get("candidates", 0) != nodes
    is_used = asked == "Run" or info.counts.get("runs") or has_runtime_pods
    return ["Pod", "Run"] if "Run" in views and is_used else ["Pod"]


@dataclass(slots=True)
class PlacedItems:
    """The Pods or Runs that use capacity on a candidate, and why some may be missing."""

    items: list[PodSummary | RunSummary] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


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
        # An older server ignores `candidate`.
        placed.items = [item for item in placed.items if item.assigned.name == name]
        if page.next_page_token:
            placed.notes.append(f"It may have more {kind}s than these.")
    return placed


async def inventory_of(source: Source, kind: str, namespace: str) -> Reading[Inventory]:
    """Return the Nodes if `kind` is Pod, or else the Runtime Pods of a namespace ("" for all)."""
    namespace = namespace if kind == "Run" else ""
    # Read the labels first, so that their time does not count as the time of the list.
    await node_labels(source)
    return await source.read(("cluster", kind, namespace), lambda: read_inventory(source, kind, namespace))


async def read_inventory(source: Source, kind: str, namespace: str) -> Inventory:
    """Like `inventory_of`, without the cache."""
    candidates = [row async for row in listing.candidates(source.client, kind=kind, namespace=namespace)]
    labels = await node_labels(source, [candidate.node for candidate in candidates if kind == "Pod"])
    notes = [labels.problem] if labels.problem else []
    reservations: list[Reservation] = []
    with skip_if_unavailable(notes, "reservations"):
        reservations = await first(listing.reservations(source.client, namespace=namespace), _MAX_RESERVATIONS)
    if len(reservations) == _MAX_RESERVATIONS:
        notes.append(f"Only the oldest {_MAX_RESERVATIONS} reservations are marked.")
    return Inventory(kind, candidates, reservations, labels.of, notes)
