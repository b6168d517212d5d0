"""The request and result of Simulate, as plain values.

A simulation works on a copy of the cluster. It first applies the changes, such as "drain node-1", and then places the
steps in order, such as "10 copies of this Pod". Each step sees the placements of the steps before it.

Each `field` attribute is the object's path in the request, for use in error messages.
"""

from collections.abc import Mapping, Sequence
from enum import Enum
from typing import Final, NamedTuple

import msgspec

from berth_server.api.group_results import PlanGroupResult
from berth_server.api.preemption import PreviewResult
from berth_server.api.requests import ExistingItem, GroupRef, HypotheticalItem, InlineGroup, ItemRef, ReadOptions
from berth_server.api.results import Diagnosis, SnapshotInfo
from berth_server.api.verdict import FITS, Verdict, VerdictCode, worst
from berth_server.objects.advice import Cause, Remedy
from berth_server.objects.candidate import PoolKey
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.updates import UpdatePolicy

MAX_PLACED: Final = 50_000
"""The maximum number of items that one simulation places."""


class Step(Frozen):
    """One item or group to place."""

    field: str
    what: ItemRef | GroupRef | InlineGroup
    count: int | None = None
    """The number of new copies to place, or None to place the object itself."""
    fill: bool = False
    """Whether to place as many copies as fit."""
    per_candidate: bool = False
    """Whether to place one copy on each candidate that the item selects, as for a DaemonSet."""
    owner: str = ""
    """The `Kind/name` of the custom object that the step stands in for."""
    update: UpdatePolicy | None = None
    """How running Pods are replaced. Set for the manifest of an item or a controller, if the request is an update."""
    autoscaled: bool = False
    """Whether an update keeps the number of running Pods if that is above the manifest's, as an autoscaler would."""
    deployments: Sequence[str] = ()
    """The names of the Deployments that `owner` controls. The server looks them up."""
    may_lack_deployments: bool = False
    """Whether the Deployments of the namespace could not all be read."""

    @property
    def manifest_field(self) -> str:
        """The path of the step's manifest in the request."""
        return f"{self.field}.item.manifest"

    @property
    def requested(self) -> int:
        """The number to place, or 0 with `fill`."""
        if self.fill:
            return 0
        return 1 if self.count is None else self.count

    @property
    def copies(self) -> bool:
        """Whether copies are placed instead of the object itself."""
        return self.fill or self.count is not None


class CandidateKey(Frozen):
    """Identifies a candidate by name."""

    kind: str
    """The kind of item that the candidate accepts."""
    namespace: str
    name: str


class Add(Frozen):
    """Adds `count` copies of a candidate."""

    field: str
    what: CandidateKey
    """The candidate to copy. If the name is empty, a typical candidate is taken from the pool that the steps use."""
    count: int
    capacity: Mapping[str, str]
    """Quantities that override the capacity of the copies, by resource."""


class Resize(Frozen):
    """Changes a candidate's capacity for some resources."""

    field: str
    what: CandidateKey
    capacity: Mapping[str, str]


class Cordon(Frozen):
    """Marks a candidate as unschedulable."""

    field: str
    what: CandidateKey


class Without(Frozen):
    """Removes a candidate with its items, a group with its members, or a single item."""

    field: str
    what: CandidateKey | ExistingItem | GroupRef


class Drain(Frozen):
    """Cordons a candidate, and evicts its items so that they are placed again."""

    field: str
    what: CandidateKey


Change = Add | Resize | Cordon | Without | Drain


class SimulateRequest(Frozen):
    """Asks to apply the changes and then place the steps in order."""

    steps: Sequence[Step]
    changes: Sequence[Change] = ()
    read: ReadOptions = msgspec.field(default_factory=ReadOptions)
    objects: Sequence[HypotheticalItem] = ()
    """Related objects, such as claims and classes, to apply first."""
    copies: int = 0
    """How many times to place all steps. 0 means once."""
    fill: bool = False
    """Whether to place all steps again and again, until one does not fit."""
    preempt: bool = False
    """Whether to evict items of lower priority for a copy that does not fit."""
    remedies: bool = False
    """Whether to search for changes with which every step fits."""
    update: bool = False
    """Whether a workload that exists replaces its Pods."""
    only_existing: bool = False
    """Whether an update evicts only with `preempt`, and treats suspended workloads as resumed."""
    ignore_pending: bool = False
    """Whether a remedy need not make room for the Runs that already wait."""

    @property
    def repeats(self) -> bool:
        """Whether the whole list of steps is placed in rounds, as `copies` and `fill` ask."""
        return self.fill or self.copies > 0

    @property
    def rounds(self) -> int:
        """How many times the steps are placed if they fit, or 0 with `fill`."""
        if self.fill:
            return 0
        return self.copies or 1


class StepName(NamedTuple):
    """What a step places: an item, the controller of evicted items, or the root of a tree."""

    kind: str
    namespace: str = ""
    name: str = ""

    @classmethod
    def of(cls, thing: Item | Group) -> "StepName":
        """Return the name of an item or a group."""
        return cls(thing.kind, thing.namespace, thing.name)

    @property
    def title(self) -> str:
        """The name for messages: `Run data/train-1`. A tree that could not be assembled has only a kind."""
        return f"{self.kind} {self.namespace}/{self.name}" if self.name else self.kind


class Completion(Enum):
    """Whether a rollout or a drain gets to its end. From the best to the worst."""

    COMPLETES = 1
    DEPENDS = 2
    STUCK = 3


class StepForecast(Frozen):
    """How a rollout or a drain ends for one workload.

    `verdict` names the obstacle that blocks it, or may block it, and `fix` says what removes that obstacle.
    """

    outcome: Completion
    verdict: Verdict = FITS
    fix: str = ""
    depends_on: str = ""
    """With the outcome DEPENDS, what decides whether the rollout or drain completes."""
    public_fix: str = ""
    """Replaces a `fix` that names a zone, for callers who may not list Nodes."""


class RolloutResult(Frozen):
    """How far a controller gets with replacing its Pods."""

    completes: bool
    replaces_pods: bool
    """False if no running Pod is replaced, as when the template of a Deployment has not changed."""
    updated: int
    """The number of available Pods that match the manifest when the rollout ends or gets stuck."""
    max_surge: int
    max_unavailable: int
    verdict: Verdict


class StepResult(Frozen):
    """The result of one step."""

    step: Step
    name: StepName
    pools: Sequence[PoolKey] = ()
    """The pools whose candidates the result describes."""
    placed: int = 0
    """The number of copies that were placed."""
    placements: Mapping[str, int] = msgspec.field(default_factory=dict)
    """The number of items placed on each candidate, by name."""
    last: Verdict = FITS
    """The verdict on the last copy that was tried."""
    diagnosis: Diagnosis | None = None
    group: PlanGroupResult | None = None
    items: int = 0
    """The number of items in all requested copies."""
    items_placed: int = 0
    would_fit_if: Sequence[str] = ()
    """For an item, changes that would each let the next copy fit.

    A step that has a `cause` has the phrases of the request's remedies instead, with each of which all steps would fit.
    """
    caveats: Sequence[str] = ()
    """What could not be predicted about the creation of the items. Scheduling caveats are in the diagnosis."""
    preemption: PreviewResult | None = None
    cause: Cause | None = None
    """Why the next Pod does not fit, if the request asks for `remedies`."""
    existing: int = 0
    """The number of running Pods that the workload has already."""
    rollout: RolloutResult | None = None
    forecast: StepForecast | None = None

    @property
    def passes(self) -> bool:
        """Whether the step fits, and its rollout or drain is not known to get stuck on the way."""
        return self.fits and not self.verdict.is_negative

    @property
    def fits(self) -> bool:
        """Whether the step succeeded. A `fill` step must place one copy; other steps must place all of them."""
        if self.step.fill:
            return self.placed > 0
        return self.placed == self.step.requested

    @property
    def verdict(self) -> Verdict:
        """The verdict on the step. Even if its Pods fit in the end, a rollout or a drain can get stuck on the way."""
        if not self.fits:
            return self.last

        forecast = self.forecast
        if forecast is not None and forecast.outcome is Completion.STUCK:
            return forecast.verdict
        if forecast is not None and forecast.outcome is Completion.DEPENDS:
            return Verdict(VerdictCode.NOT_JUDGED, "Depends", f"it depends on {forecast.depends_on}")
        if self.rollout is not None and not self.rollout.completes:
            return self.rollout.verdict

        # A `fill` step always ends with a copy that does not fit, which is no failure.
        return FITS if self.last.is_negative else self.last

    @property
    def obstacle(self) -> Verdict:
        """Why the last copy was not placed. A copy that is NotJudged is placed, and has a caveat instead."""
        return FITS if self.last.code is VerdictCode.NOT_JUDGED else self.last


class Added(Frozen):
    """The candidates that one change added."""

    like: str
    """The name of the candidate that was copied."""
    count: int
    daemons: int
    """The number of DaemonSet Pods and static Pods that each new candidate got."""


class SimulateResult(Frozen):
    """One result for each step, and one for each owner of evicted items."""

    snapshot: SnapshotInfo
    results: Sequence[StepResult]
    fits: bool = False
    evicted: Sequence[StepResult] = ()
    added: Sequence[Added] = ()
    copies: int = 0
    """How many times all steps fitted, if the request repeats them."""
    remedies: Sequence[Remedy] = ()
    remedies_incomplete: bool = False
    refused: Sequence[StepResult] = ()
    """The related objects of the request that the API server would refuse."""

    @property
    def verdict(self) -> Verdict:
        """The worst verdict of all steps. With `fill`, the last round fails even if the simulation fits."""
        verdict = worst(result.verdict for result in (*self.refused, *self.results, *self.evicted))
        return FITS if self.fits and verdict.is_negative else verdict
