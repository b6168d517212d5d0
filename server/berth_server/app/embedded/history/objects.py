"""The resources that a history is read from. The scheduler's own struct of a Run drops the times that it needs."""

from dataclasses import replace
from datetime import datetime
from typing import Annotated, Any, ClassVar

import msgspec

from berth_server.kinds.run.objects import FOLLOWS, RUN, WORKSPACES, RunMeta, RunSpec
from berth_server.kube.scheme import Scheme
from berth_server.objects.clock import SECOND
from berth_server.objects.decode import Decoder
from berth_server.objects.jobs import FINAL_PHASES
from berth_server.objects.resources import Resource
from berth_server.objects.timestamps import micros

_Time = Annotated[datetime, msgspec.Meta(tz=True)]


class PastSpec(RunSpec, frozen=True, rename="camel"):
    """The `spec` of a Run."""

    ttl_seconds_after_finished: Any = None


class PastCondition(msgspec.Struct, frozen=True, gc=False, rename="camel"):
    """One of the `status.conditions` of a Run."""

    type: str = ""
    message: str | None = None
    last_transition_time: _Time | None = None


class PastStatus(msgspec.Struct, frozen=True, rename="camel"):
    """The `status` of a Run."""

    phase: str | None = None
    assigned_pod: str | None = None
    attempt: int | None = None
    start_time: _Time | None = None
    completion_time: _Time | None = None
    conditions: list[PastCondition] | None = None


class PastRun(Resource, frozen=True):
    """A Run. It decodes only if its times make sense, so that the error names its file."""

    kind: ClassVar[str] = RUN
    metadata: RunMeta
    spec: PastSpec = PastSpec()
    status: PastStatus | None = None

    def __post_init__(self) -> None:
        if problem := self._problem():
            raise ValueError(f"{problem}; export the Run again with `kubectl get -o json`, or remove it")

    def _problem(self) -> str:
        status = self.status or PastStatus()
        if not self.metadata.creation_timestamp:
            return "metadata.creationTimestamp is missing, so it has no past"
        if not self.spec.runtime or not isinstance(self.spec.runtime, str):
            return "spec.runtime does not name a Runtime"
        if status.phase in FINAL_PHASES and not status.completion_time:
            return f"status.completionTime is missing, although its phase is {status.phase}"
        if status.phase in ("Running", "Succeeded") and not status.start_time:
            return f"status.startTime is missing, although its phase is {status.phase}"
        if status.start_time and (status.completion_time or status.start_time) < status.start_time:
            return "status.completionTime is before status.startTime"
        return ""

    @property
    def newest_time(self) -> float:
        """The last moment at which something is known to have happened to it."""
        status = self.status or PastStatus()
        times = (time.timestamp() for time in (status.start_time, status.completion_time) if time)
        return max(seconds_at(self.metadata.creation_timestamp), seconds_at(self.metadata.deletion_timestamp), *times)


def seconds_at(timestamp: str | None) -> float:
    """Return a time of Kubernetes in seconds since the epoch, or 0 if there is none."""
    return (micros(timestamp) or 0) / SECOND


def history_scheme() -> Scheme:
    """Return the scheme of Runs, WorkflowRuns, Runtime Pods and PriorityClasses, in the order in which to list them."""
    # A WorkflowRun is older than its Runs, so a later list has it.
    followed = {each.kind: each for each in reversed(FOLLOWS) if each.kind not in ("Node", WORKSPACES.name)}
    followed[RUN] = replace(followed[RUN], struct=PastRun)
    return Scheme(followed, Decoder(each.struct for each in followed.values()))
