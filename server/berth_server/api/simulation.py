"""The question and the answer of Simulate as plain values, without protobuf. `field` is a path in the request."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from berth_server.api.group_results import PlanGroupResult
from berth_server.api.requests import ExistingItem, GroupRef, InlineGroup, ItemRef, ReadOptions
from berth_server.api.results import Diagnosis, SnapshotInfo
from berth_server.objects.candidate import PoolKey

MAX_PLACED: Final = 50_000
"""Items that one simulation places."""


@dataclass(frozen=True, slots=True)
class Step:
    """`count`: new copies; None: the object itself. `fill`: as many copies as fit."""

    field: str
    what: ItemRef | GroupRef | InlineGroup
    count: int | None = None
    fill: bool = False

    @property
    def requested(self) -> int:
        """How many are to be placed; 0 with `fill`."""
        return 0 if self.fill else 1 if self.count is None else self.count

    @property
    def copies(self) -> bool:
        """Whether copies are placed instead of the object itself."""
        return self.fill or self.count is not None


@dataclass(frozen=True, slots=True)
class CandidateKey:
    """`kind`: of the items that it takes."""

    kind: str
    namespace: str
    name: str


@dataclass(frozen=True, slots=True)
class Add:
    """More candidates like `what`; without a name, like the typical one of the steps' pool. `capacity`: quantities."""

    field: str
    what: CandidateKey
    count: int
    capacity: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Resize:
    """Other quantities for some resources of a candidate."""

    field: str
    what: CandidateKey
    capacity: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Cordon:
    """A candidate takes nothing new."""

    field: str
    what: CandidateKey


@dataclass(frozen=True, slots=True)
class Without:
    """Something is gone, with everything on it or in it."""

    field: str
    what: CandidateKey | ExistingItem | GroupRef


Change = Add | Resize | Cordon | Without


@dataclass(frozen=True, slots=True)
class SimulateRequest:
    """What happens to the steps, in order, after the changes."""

    steps: Sequence[Step]
    changes: Sequence[Change] = ()
    read: ReadOptions = field(default_factory=ReadOptions)


@dataclass(frozen=True, slots=True)
class StepResult:
    """`placed`: copies. `placements`: items by name of the candidate. `pools`: whose candidates the result tells of."""

    step: Step
    title: str
    pools: Sequence[PoolKey] = ()
    placed: int = 0
    placements: Mapping[str, int] = field(default_factory=dict)
    reason: str = ""
    message: str = ""
    diagnosis: Diagnosis | None = None
    group: PlanGroupResult | None = None

    @property
    def fits(self) -> bool:
        """Every copy has a place; with `fill`, at least one has."""
        return self.placed > 0 if self.step.fill else self.placed == self.step.requested


@dataclass(frozen=True, slots=True)
class SimulateResult:
    """One result for each step."""

    snapshot: SnapshotInfo
    results: Sequence[StepResult]
