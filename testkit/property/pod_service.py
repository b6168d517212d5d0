"""Queries an in-process service about Pods in a world of Kubernetes JSON, and returns results in the oracle's types."""

import json
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import count
from types import SimpleNamespace

from berth_server.api.ports import Listing
from berth_server.api.requests import ExistingItem, FilterRequest, ScoreRequest
from berth_server.api.results import Diagnosis, FilterResult, FilterRow, ScoreResult
from berth_server.app.components import engines_of
from berth_server.config.file import Config
from berth_server.framework.kinds import Kinds
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kinds.pod.messages import PHRASES
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.replica import Replica
from berth_server.placement.service import PlacementService
from berth_server.state.cluster import ClusterState
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.fakes.store import DeafStore
from testkit.kinds import pod_kind
from testkit.oracle.pods.filters import Rejection
from testkit.oracle.pods.rules import Verdict
from testkit.oracle.pods.world import Json, World

ALL = 1000


class PodService:
    """The read-only part of the service. Its caches for Pod classes last as long as this object."""

    filter = PlacementService.filter
    score = PlacementService.score
    attempts = SimpleNamespace(includes=lambda _uid: False)  # it has no driver

    def __init__(self, config: Config | None = None) -> None:
        clock = FakeClock()
        kinds = Kinds([pod_kind(Ownership())])
        self._decoder = kinds.decoder
        self._kinds = tuple(kinds.followed)
        self.kinds = set(self._kinds)
        self._versions = count(1)
        self._ingest = Ingest(DeafStore(), ClusterState(), kinds, clock, NullLog())
        engines = engines_of(config or Config(), kinds)
        self.reader = Reader(self._ingest, kinds, engines, clock, Replica("test"))

    def translate(self, objects: Iterable[Json]) -> None:
        """Replace all objects in the view with these."""
        by_kind: dict[str, list[Json]] = {kind: [] for kind in self._kinds}
        for each in objects:
            by_kind[each["kind"]].append(each)
        version = next(self._versions)
        for kind, found in by_kind.items():
            assert self._ingest.replace(self._listing(kind, found, version))

    async def judge(self, namespace: str, name: str) -> tuple[Verdict, str]:
        """Return the verdict for a known Pod, and the name of the chosen Node, or "" if there is none."""
        item = ExistingItem("Pod", namespace, name)
        filtered = await self.filter(FilterRequest(item, page_size=ALL))
        scored = await self.score(ScoreRequest(item, limit=ALL))
        assert all(each.startswith("DefaultPreemption") for each in filtered.diagnosis.caveats)
        return _verdict(filtered, scored), scored.chosen.name if scored.chosen else ""

    async def evaluate(self, namespace: str, name: str) -> tuple[Verdict, Diagnosis]:
        """Return the verdict for a known Pod, and the diagnosis, which may have caveats."""
        item = ExistingItem("Pod", namespace, name)
        filtered = await self.filter(FilterRequest(item, page_size=ALL))
        scored = await self.score(ScoreRequest(item, limit=ALL))
        return _verdict(filtered, scored), filtered.diagnosis

    async def weighted_scores(self, namespace: str, name: str) -> dict[str, dict[str, int]]:
        """Return the scores above 0 of a known Pod, by feasible Node and then by plugin."""
        scored = await self.score(ScoreRequest(ExistingItem("Pod", namespace, name), limit=ALL))
        return {
            row.candidate.name: {score.plugin: score.weighted for score in row.scores if score.weighted}
            for row in scored.rows
        }

    def decide(self, namespace: str, name: str) -> str:
        """Return the Node that the scheduling cycle chooses with its class cache, or "" if there is none."""
        state = self.reader.state
        cycle = self.reader.new_cycle(state.items[state.item_uids["Pod", namespace, name]])
        row = self.reader.engine("", "Pod").decide(cycle).row
        return "" if row < 0 else cycle.view.columns.names[row]

    def _listing(self, kind: str, objects: Sequence[Json], version: int) -> Listing:
        resources = []
        for each in objects:
            # Generated objects have no resourceVersion. Without a new one, ingest would treat them as unchanged.
            versioned = {**each, "metadata": {"resourceVersion": str(version)} | each["metadata"]}
            resources.append(self._decoder.decode(kind, json.dumps(versioned).encode()))
        return Listing(kind, version, resources)


def objects_of(world: World) -> Iterator[Json]:
    """Yield all objects of a world as an API server returns them."""
    for title, labels in world.namespaces.items():
        yield {"kind": "Namespace", "metadata": {"name": title, "uid": title, "labels": labels}}
    for every in (world.nodes, world.volumes, world.claims, world.csi_nodes, world.services, world.pods):
        yield from every


def _verdict(filtered: FilterResult, scored: ScoreResult) -> Verdict:
    rejections = {row.candidate.name: _rejection(row) for row in filtered.rows if row.rejections}
    scores = {row.candidate.name: {each.plugin: each.normalized for each in row.scores} for row in scored.rows}
    assert set(scores) == {row.candidate.name for row in filtered.rows if not row.rejections}
    assert len(filtered.rows) == filtered.diagnosis.considered
    counted = {each.reason: each.count for each in filtered.diagnosis.reasons}
    assert counted == Counter(each.reason for each in rejections.values())
    return Verdict(rejections, scores)


def _rejection(row: FilterRow) -> Rejection:
    (first,) = row.rejections
    # NodeResourcesFit's detail lists the insufficient resources. Other details may name the blocking object.
    words = first.detail.split(", ") if first.plugin == "NodeResourcesFit" else [PHRASES[first.reason]]
    return Rejection(first.plugin, first.reason, tuple(words))
