"""The jobs of kruntimes' Workflows, and how far each is. The scheduler, the guard and the questions all ask `progress`.

A job is a sequence of steps on one Runtime Pod, and each step is a Run. A WorkflowRun's status lists all steps before
the first Run is created, and each Run has its job and its step in labels.

A job is known by its *key*: the UID of its WorkflowRun, a slash, and its name. A step is known by its name, which
inside an Action is followed by a slash and the name of the Action's own step.
"""

from collections.abc import Mapping
from dataclasses import field, replace
from enum import Enum
from typing import Final

from berth_server.objects.frozen import OMITTED, PSEUDONYM, read_only
from berth_server.objects.item import Item
from berth_server.objects.related import Related, RelatedKey

WORKFLOW_RUN: Final = "WorkflowRun"
FINAL_PHASES: Final = frozenset({"Succeeded", "Failed", "Timeout", "Cancelled", "Skipped"})
"""Of a Run, a job or a WorkflowRun."""


class Progress(Enum):
    """The states of a job."""

    NOT_BEGUN = "not begun"
    IN_PROGRESS = "in progress"
    ENDED = "ended"


@read_only
class WorkflowJob:
    """A job that its WorkflowRun has not ended."""

    steps: tuple[str, ...] = field(default=(), metadata=PSEUDONYM)
    """In order. A job that calls another Workflow has none."""
    has_finished_step: bool = False
    runs: tuple[str, ...] = ()
    """The names of the Runs that the status shows, in order. kruntimes creates a Run before it shows it."""
    awaited_run: str = ""
    """The last of them, if the status does not show its end yet. If that Run is deleted, the job hangs for ever."""
    calls: str = ""
    """The name of the WorkflowRun that the job has called, or ""."""
    needs: tuple[str, ...] = field(default=(), metadata=PSEUDONYM)
    """The keys of the jobs that must succeed before it begins."""

    def position(self, step: str) -> int:
        """Return how many steps come before this one, or -1 if the job has no such step."""
        return self.steps.index(step) if step in self.steps else -1


@read_only
class Workflow:
    """A WorkflowRun as last observed. Of one that has ended, only its outcome is kept."""

    jobs: Mapping[str, WorkflowJob] = field(default_factory=dict, metadata=PSEUDONYM)
    """The unfinished jobs, by their keys."""
    has_ended: bool = False
    """Whether it creates no further Run."""
    caller: str = ""
    """The name of the WorkflowRun that has called it, or ""."""
    caller_uid: str = ""
    labels: Mapping[str, str] = field(default_factory=dict, metadata=OMITTED)
    """Those that its steps inherit."""
    outcome: str = ""
    """How it has ended, such as `Failed` or `being cancelled`."""
    message: str = field(default="", metadata=OMITTED)
    called: tuple[str, ...] = ()
    """Once it has ended: the names of the WorkflowRuns that its jobs have called."""


def progress(job: WorkflowJob | None, step: str = "", phase: str = "", *, was_assigned: bool = False) -> Progress:
    """Say how far a job is. `step` and `phase` are those of its latest Run, which shows news before the status does.

    The job's own phase cannot tell: it is Running while the first step still waits, and stays so after a cancellation.
    """
    if job is None:
        return Progress.ENDED
    position = job.position(step)
    is_last_step = position == len(job.steps) - 1
    if phase in FINAL_PHASES and (phase != "Succeeded" or is_last_step):
        return Progress.ENDED
    has_begun = was_assigned or job.has_finished_step or position > 0 or phase not in ("", "Pending")
    return Progress.IN_PROGRESS if has_begun else Progress.NOT_BEGUN


def workflow_key(run: Item) -> RelatedKey:
    """Return the key under which the state has the WorkflowRun of a step."""
    return run.kind, WORKFLOW_RUN, run.namespace, run.workflow.partition("/")[2]


def sharing_jobs(before: Related, after: Related) -> Related:
    """Reuse the unchanged parts of a WorkflowRun's last version. The journal keeps a version for each step."""
    old = before.value.jobs
    jobs = {key: _sharing_names(old.get(key, job), job) for key, job in after.value.jobs.items()}
    return replace(after, value=replace(after.value, jobs=jobs))


def _sharing_names(old: WorkflowJob, new: WorkflowJob) -> WorkflowJob:
    if old == new:
        return old
    known = {name: name for name in (*new.steps, *new.runs, *old.steps, *old.runs)}  # the last equal string wins
    return replace(new, steps=tuple(known[name] for name in new.steps), runs=tuple(known[name] for name in new.runs))


def job_in(workflow: Related | None, key: str) -> WorkflowJob | None:
    """Return the job with this key, unless it has ended or its WorkflowRun is unknown."""
    return None if workflow is None else workflow.value.jobs.get(key)


def job_of(run: Item, related: Mapping[RelatedKey, Related]) -> WorkflowJob | None:
    """Return the unfinished job of which the Run is a step, if there is one."""
    return job_in(related.get(workflow_key(run)), run.job) if run.job else None


def has_next_step(run: Item, related: Mapping[RelatedKey, Related]) -> bool:
    """Whether the Run is a step after which its job goes on."""
    job = job_of(run, related)
    return job is not None and job.position(run.step) < len(job.steps) - 1


def workflow_uid(job_key: str) -> str:
    """Return the UID of a job's WorkflowRun."""
    return job_key.partition("/")[0]


def job_name(job_key: str) -> str:
    """Return a job's name within its WorkflowRun."""
    return job_key.partition("/")[2]


def describe_job(step: Item) -> str:
    """Return a text such as `job build of WorkflowRun/ci`."""
    return f"job {job_name(step.job)} of {step.workflow}"
