"""Draws the result of a simulation on maps of the cluster, for the what-if page.

Each pool that the simulation concerns gets a map. The map shows the use before the simulation, and marks where the new
items would go, and which Nodes would be drained or added.
"""

from collections import Counter
from typing import Final, NamedTuple

from berth.cli.simulate.simulation_report import SimulationReport
from berth.cli.simulate.simulation_sums import is_runs
from berth.ui.cluster_map import Domain, Map, Tile, map_of
from berth.ui.pages.cluster import inventory_of
from berth.ui.source import Source
from berth.v1.simulation_pb2 import SimulationResult


class _MappedPool(NamedTuple):
    """The candidates on one map: those for items of a `kind`, in a `namespace`."""

    kind: str
    namespace: str


_NODES: Final = _MappedPool("Pod", namespace="")


async def maps_of_simulation(source: Source, report: SimulationReport, drained_nodes: set[str]) -> list[Map]:
    """Return a map of the Nodes, and one of the Runtime Pods of each namespace that gets Runs."""
    maps = []
    for pool, results in _results_by_pool(report, drained_nodes).items():
        reading = await inventory_of(source, pool.kind, pool.namespace)
        layout = map_of(reading.value, resource=_first_lacking_resource(results), by=_first_topology_key(results))

        if pool == _NODES:
            _mark_drained_nodes(layout, drained_nodes)
            _add_new_nodes(layout, report)
        layout.mark_placements(_count_items_by_candidate(results))
        layout.domains.sort(key=_is_unchanged)  # the domains in which something changes come first
        maps.append(layout)
    return maps


def _results_by_pool(report: SimulationReport, drained_nodes: set[str]) -> dict[_MappedPool, list[SimulationResult]]:
    results_by_pool: dict[_MappedPool, list[SimulationResult]] = {}
    if drained_nodes or report.answer.added:  # changed Nodes get a map even if no Pod is placed
        results_by_pool[_NODES] = []
    for result in report.results():
        results_by_pool.setdefault(_pool_of(result), []).append(result)
    return results_by_pool


def _pool_of(result: SimulationResult) -> _MappedPool:
    if not is_runs(result):
        return _NODES
    return _MappedPool("Run", result.group.root.namespace or result.namespace)


def _first_lacking_resource(results: list[SimulationResult]) -> str:
    """Return the first resource that an item lacks, or "", which selects the map's default resource."""
    for result in results:
        for reason in result.diagnosis.reasons:
            if reason.lacks:
                return reason.lacks[0].resource
    return ""


def _first_topology_key(results: list[SimulationResult]) -> str:
    """Return the first topology key of a group, or "", which selects the map's default grouping."""
    for result in results:
        if result.group.root.topology_key:
            return result.group.root.topology_key
    return ""


def _mark_drained_nodes(layout: Map, drained_nodes: set[str]) -> None:
    for tile in layout.whole.tiles:
        if tile.name in drained_nodes:
            tile.change = "drained"


def _add_new_nodes(layout: Map, report: SimulationReport) -> None:
    """Put each new Node into the domain of the Node that it copies."""
    copy_counts = {addition.like: addition.count for addition in report.answer.added}
    for domain in layout.domains:
        new_tiles = []
        for original in domain.tiles:
            new_tiles += _empty_copies(original, copy_counts.get(original.name, 0))
        domain.tiles += new_tiles


def _empty_copies(original: Tile, count: int) -> list[Tile]:
    return [
        Tile(f"{original.name}-new-{number}", namespace="", capacity=original.capacity, used=0, change="new")
        for number in range(1, count + 1)
    ]


def _count_items_by_candidate(results: list[SimulationResult]) -> Counter[str]:
    item_counts = Counter[str]()
    for result in results:
        item_counts.update({placement.candidate: placement.count for placement in result.placements})
    return item_counts


def _is_unchanged(domain: Domain) -> bool:
    return not any(tile.placed or tile.change for tile in domain.tiles)
