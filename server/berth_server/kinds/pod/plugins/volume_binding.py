"""Finds or provisions the volumes of claims that wait for their first consumer, as kube-scheduler's VolumeBinding does.

`volumes.planning` makes the choices, and `volumes.choices` writes them. The NodeVolumes plugin checks all other claims.
Nothing is rolled back after a failed bind: the volume controller or a provisioner may already have acted on a write, so
the write stays, and restricts the Pod's next attempt.
"""

from collections.abc import Hashable, Mapping, Sequence
from typing import ClassVar

from typing_extensions import override

from berth_server.framework.extension_points import (
    Codes,
    NearestRejectedRow,
    PreBindStep,
    ReservePlugin,
    ScorePlugin,
    WordedScore,
)
from berth_server.kinds.pod.model.spec import VOLUME_BINDING, needs_of
from berth_server.kinds.pod.plugins.arguments import ShapePoint, parse_argument, score_table
from berth_server.kinds.pod.plugins.base import STORAGE_CHANGED, KubeSchedulerMessages
from berth_server.kinds.pod.volumes.choices import next_step
from berth_server.kinds.pod.volumes.facts import VOLUME
from berth_server.kinds.pod.volumes.planning import VolumePlan, plan_volumes
from berth_server.objects.assumptions import Assumptions
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.objects.writes import ObjectWrite
from berth_server.queue.events import QueueingHints
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View


class VolumeBinding(KubeSchedulerMessages, ReservePlugin, ScorePlugin, WordedScore):
    """Filter: Nodes on which each waiting claim can get a volume.

    Score: by default, more storage to spare is better.
    """

    NAME: ClassVar[str] = VOLUME_BINDING
    REASONS: ClassVar[tuple[str, ...]] = ("NoVolumeToBind", "InsufficientStorage")
    MESSAGES: ClassVar[tuple[str, ...]] = (
        "node(s) didn't find available persistent volumes to bind",
        "node(s) did not have enough free storage",
    )
    HINTS: ClassVar[QueueingHints] = dict.fromkeys(REASONS, STORAGE_CHANGED)
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {"shape": ()}

    def __init__(self, shape: object = None) -> None:
        """`shape` maps the percentage of the storage that the claims would use to a score.

        By default, less is better.
        """
        points = parse_argument("shape", shape or [], tuple[ShapePoint, ...])
        default_points = (ShapePoint(utilization=0, score=10), ShapePoint(utilization=100, score=0))
        self._score_by_utilization = score_table("shape", points or default_points)

    @override
    def prepare(self, item: Item, view: View) -> VolumePlan | None:
        """Plan the waiting claims on all Nodes."""
        needs = needs_of(item)
        if not (needs.claims or needs.claim_templates):
            return None
        if view.is_forbidden(VOLUME):
            return None  # Berth cannot list volumes, so the Pod gets a caveat instead
        return plan_volumes(item, view)

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the claims, their templates, and whether a group may share the claims."""
        needs = needs_of(item)
        return needs.claims, needs.claim_templates, bool(needs.claims and item.group)

    @override
    def filter(self, prepared: VolumePlan, view: View, rows: Rows | slice) -> Codes:
        return prepared.codes[rows]

    @override
    def detail(self, prepared: VolumePlan, view: View, row: int, code: int) -> str:
        """Return kube-scheduler's message, followed by the claim and its class."""
        return f"{self.MESSAGES[code - 1]}: {prepared.explain(row)}"  # the codes count from 1

    @override
    def nearest(self, prepared: VolumePlan, view: View, rows: Rows, code: int) -> NearestRejectedRow | None:
        """Return the Node with the most available storage."""
        row = prepared.nearest(rows)
        return NearestRejectedRow(row, prepared.explain(row))

    @override
    def score(self, prepared: VolumePlan, view: View, rows: Rows) -> Int64s:
        return prepared.scores(rows, self._score_by_utilization)

    def is_default_for(self, _item: Item) -> bool:
        """No Pod can ask for this score. Implements `DefaultPreference`."""
        return True

    @override
    def measured(self, prepared: VolumePlan, view: View, row: int) -> str:
        return f"fit of storage {self.raw(prepared, view, row)} of 100"

    @override
    def reserve(self, prepared: VolumePlan, view: View, row: int) -> Assumptions:
        return prepared.choices(row)

    @override
    def pre_bind(self, item: Item, candidate: Candidate, assumed: Assumptions, view: View, wall: int) -> PreBindStep:
        return next_step(assumed, view)

    @override
    def roll_back(self, item: Item, assumed: Assumptions, view: View) -> Sequence[ObjectWrite]:
        return ()
