"""The jobs of the past, the pool that they ran on, and the period that a report covers."""

import math
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.item import SLOTS
from berth_server.objects.timestamps import format_to_the_second

JSON = dict[str, Any]
Span = tuple[float, float]


class PastStep(Mutable, gc=False):
    """One Run. Without a `pod` it never started, and both `start` and `end` are when it stopped waiting."""

    name: str
    created: float
    start: float
    end: float
    pod: str = ""
    claim: float = 0
    """The seconds from its assignment to its start, which no scheduler saves."""
    is_retry: bool = False
    """Whether an earlier attempt may be hidden in its wait."""
    is_unfinished: bool = False
    """Whether its `end` is only the end of the record."""


class PastJob(Mutable, gc=False):
    """Steps that run one after another on one Runtime Pod."""

    key: str
    name: str
    namespace: str
    spec: JSON
    """What a scheduler reads of its first Run."""
    steps: list[PastStep]
    labels: dict[str, str] = msgspec.field(default_factory=dict)
    """With those that it inherits."""
    annotations: Mapping[str, str] | None = None
    team: str = ""
    mode: str = "task"
    slots: int = 1
    """A session has all slots of its Pod."""
    workflow: str = ""
    """The name of its WorkflowRun."""
    root: str = ""
    """The WorkflowRun that has called that one, directly or not, and that nobody has called. It may be the same."""
    needs: Sequence[str] = ()
    """The keys of the jobs whose end it had to wait for, through any calls of Workflows."""
    is_held_back: bool = False
    """Whether it waited for a gang or for a caller, which a replay lacks."""
    is_tied: bool = False
    """Whether more than capacity decided its start: those, an affinity, or a workspace that is not its own."""
    is_plain: bool = True
    """Whether any one slot will do."""
    is_placed_by_berth: bool = False
    has_ttl: bool = False
    is_counted: bool = True
    """False for a job from outside the period, which only competes with the others."""

    @property
    def created(self) -> float:
        """Of its first step."""
        return self.steps[0].created

    @property
    def end(self) -> float:
        """Of its last step."""
        return self.steps[-1].end

    @property
    def wait(self) -> int:
        """Of all its steps together, in whole seconds as a record has them."""
        return round(sum(step.start - step.created for step in self.steps))

    @property
    def holder(self) -> str:
        """Who is said to hold its slots: its team, or else its Workflow, or else all Runs of its mode."""
        return self.team or (f"workflowrun/{self.root}" if self.root else f"{self.mode}s")


class PastPool(Frozen):
    """The Runtime Pods of one Runtime, which are taken to be alike."""

    namespace: str
    runtime: str
    pods: int
    capacity: Mapping[str, int]
    """Of one Pod."""
    labels: Mapping[str, str] = msgspec.field(default_factory=dict)
    ready: Mapping[str, Span] = msgspec.field(default_factory=dict)
    """For each Pod that is available today, the time in which it has been so."""

    @property
    def slots(self) -> int:
        """Of one Pod."""
        return self.capacity[SLOTS]

    def has(self, job: PastJob) -> bool:
        """Whether the job is one of this Runtime."""
        return job.namespace == self.namespace and job.spec["runtime"] == self.runtime


class Period(Frozen):
    """A report counts the jobs that were created from `since` on, and before `until`."""

    since: float = -math.inf
    until: float = math.inf

    def select(self, jobs: Sequence[PastJob]) -> list[PastJob]:
        """Return the jobs of the period, and as uncounted ones those that ran or waited beside them."""
        inside = [job for job in jobs if self.since <= job.created < self.until]
        last_start = max((job.steps[-1].start for job in inside), default=-math.inf)
        before = (job for job in jobs if job.created < self.since < min(job.end, self.until))
        after = (job for job in jobs if self.until <= job.created < last_start)
        uncounted = partial(msgspec.structs.replace, is_counted=False)
        return [*map(uncounted, before), *inside, *map(uncounted, after)]


def merged(spans: Iterable[Span]) -> list[Span]:
    """Return the union of some spans of time, in order."""
    union: list[Span] = []
    for since, until in sorted(spans):
        if union and since <= union[-1][1]:
            first, last = union[-1]
            union[-1] = first, max(last, until)
        else:
            union.append((since, until))
    return union


def timestamp(seconds: float) -> str:
    """Format a time as Kubernetes does."""
    return format_to_the_second(round(seconds * SECOND))
