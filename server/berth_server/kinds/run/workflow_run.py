"""Translates a WorkflowRun, and the labels of its Runs and workspaces, to the values of `objects.jobs`."""

from collections.abc import Collection, Iterator, Mapping
from typing import Final

from berth_server.kinds.run.objects import RunOwner, StepStatus, WorkflowJobStatus, WorkflowRun, WorkflowStatus
from berth_server.objects.jobs import FINAL_PHASES, WORKFLOW_RUN, Workflow, WorkflowJob
from berth_server.objects.truncation import truncate_middle

UID_LABEL: Final = "kruntimes.io/workflowrun-uid"
JOB_LABEL: Final = "kruntimes.io/workflow-job"
STEP_LABEL: Final = "kruntimes.io/workflow-step"
ACTION_STEP_LABEL: Final = "kruntimes.io/workflow-action-step"
_MAX_MESSAGE_BYTES: Final = 512


def workflow_of(resource: WorkflowRun, inherited_labels: Collection[str] = ()) -> Workflow:
    """Translate a WorkflowRun."""
    metadata = resource.metadata
    status = resource.status or WorkflowStatus()
    if outcome := _outcome_of(resource, status):
        called = tuple(job.workflow_run_name for job in (status.jobs or {}).values() if job.workflow_run_name)
        message = truncate_middle(status.message, _MAX_MESSAGE_BYTES)
        return Workflow(has_ended=True, outcome=outcome, message=message, called=called)

    unfinished = ((name, job) for name, job in (status.jobs or {}).items() if job.phase not in FINAL_PHASES)
    jobs = {f"{metadata.uid}/{name}": _job_of(job, metadata.uid) for name, job in unfinished}
    caller = next((owner for owner in metadata.owner_references or () if owner.kind == WORKFLOW_RUN), RunOwner())
    labels = {key: value for key, value in (metadata.labels or {}).items() if key in inherited_labels}
    return Workflow(jobs, caller=caller.name or "", caller_uid=caller.uid or "", labels=labels)


def _outcome_of(resource: WorkflowRun, status: WorkflowStatus) -> str:
    if status.phase == "Failed" and not status.jobs:
        return "rejected by kruntimes"  # it lists the jobs of a valid WorkflowRun before it begins any
    if status.phase in FINAL_PHASES:
        return status.phase
    if resource.spec is not None and resource.spec.cancel_requested:
        return "being cancelled"
    return "being deleted" if resource.metadata.deletion_timestamp else ""


def _job_of(job: WorkflowJobStatus, uid: str) -> WorkflowJob:
    steps = dict(_steps_with_runs(job))
    needs = tuple(f"{uid}/{name}" for name in job.pre or ())
    with_run = [step for step in steps.values() if step.run_name]
    latest = with_run[-1] if with_run else StepStatus()
    return WorkflowJob(
        steps=tuple(steps),
        has_finished_step=any(step.phase == "Succeeded" for step in steps.values()),
        runs=tuple(step.run_name for step in with_run),
        awaited_run="" if latest.phase in FINAL_PHASES else latest.run_name,
        calls=job.workflow_run_name,
        needs=needs,
    )


def _steps_with_runs(job: WorkflowJobStatus) -> Iterator[tuple[str, StepStatus]]:
    """Yield each step that gets a Run, with its full name. An Action has a Run for each of its own steps."""
    for step in job.steps or ():
        if step.action_steps:
            yield from ((f"{step.name}/{inner.name}", inner) for inner in step.action_steps)
        else:
            yield step.name, step


def job_and_step(labels: Mapping[str, str] | None) -> tuple[str, str]:
    """Return the key of the job, and the name of the step, for a Run or a workspace. Each may be empty."""
    if not labels or JOB_LABEL not in labels:
        return "", ""
    job = f"{labels.get(UID_LABEL, '')}/{labels[JOB_LABEL]}"
    step = labels.get(STEP_LABEL, "")
    return job, f"{step}/{labels[ACTION_STEP_LABEL]}" if ACTION_STEP_LABEL in labels else step
