"""Says what the jobs of a WorkflowRun are doing, for `berth why workflowrun/NAME`.

The jobs of a called Workflow are named after the job that calls it, as in `deploy/apply`.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from berth.commands import command
from berth.durations import span
from berth_server.api.errors import PlacementError
from berth_server.api.explanation import ExplainPendingRequest, ExplainPendingResult, WorkloadState
from berth_server.objects.clock import SECOND
from berth_server.objects.item import Item, is_waiting
from berth_server.objects.jobs import WORKFLOW_RUN, Progress, WorkflowJob, job_name, progress
from berth_server.objects.plural import counted, joined
from berth_server.objects.related import Related
from berth_server.objects.selectors import EVERYTHING
from berth_server.objects.truncation import truncate_middle
from berth_server.placement.context.reader import Reader
from berth_server.placement.service import PlacementService

_IN_PROGRESS: Final = "in progress"
_NEEDS_SLOT: Final = "waiting for a slot"
_NEEDS_JOBS: Final = "waiting for other jobs"
_NEEDS_RUN: Final = "waiting for kruntimes to create a Run"
_LACKS_RUN: Final = "stuck"
_MAX_PATH_BYTES: Final = 512


class WorkflowJobs:
    """The unfinished jobs of the request's WorkflowRun, and of those that it has called. Empty for other requests."""

    def __init__(self, service: PlacementService, request: ExplainPendingRequest) -> None:
        self._service = service
        self._state = service.state
        self._request = request
        self._jobs: dict[str, WorkflowJob] = {}
        self._paths: dict[str, str] = {}
        """The names under which the jobs are shown, by their keys."""
        self.titles: set[str] = set()
        """The `kind/name`, in lower case, of each of these WorkflowRuns."""
        kind, _, name = request.workload.lower().partition("/")
        self._is_asked = kind == WORKFLOW_RUN.lower()
        self._root = self._find(request.namespace, name) if self._is_asked else None
        if self._root is not None:
            self._add_with_called(self._root)

    def _find(self, namespace: str, name: str) -> Related | None:
        return self._state.related.get(("Run", WORKFLOW_RUN, namespace, name))

    def _add_with_called(self, root: Related) -> None:
        """A status that was written by hand may have a cycle of calls, or a chain of thousands."""
        unvisited = self._open(root, prefix="")
        while unvisited:
            key, job, path = unvisited.pop()
            self._jobs[key] = job
            self._paths[key] = truncate_middle(path, _MAX_PATH_BYTES)
            if called := self._find(root.namespace, job.calls):
                unvisited += self._open(called, prefix=f"{self._paths[key]}/")

    def _open(self, workflow: Related, prefix: str) -> list[tuple[str, WorkflowJob, str]]:
        """Return the jobs of a WorkflowRun that is met for the first time, with their keys and paths, last first."""
        title = f"{WORKFLOW_RUN}/{workflow.name}".lower()
        jobs = {} if title in self.titles else workflow.value.jobs or _finished_calls(workflow)
        self.titles.add(title)
        return [(key, job, prefix + job_name(key)) for key, job in reversed(jobs.items())]

    async def confirm_missing_runs(self, reader: Reader) -> None:
        """Call this before selecting the Runs. One that a status names may be missing only because its watch lags."""
        namespace = self._request.namespace
        awaited = (job.awaited_run for job in self._jobs.values() if job.awaited_run)
        try:
            if any(("Run", namespace, name) not in self._state.item_uids for name in awaited):
                await reader.wait_for_members(namespace, self._request.read)
        except PlacementError:  # in doubt, no job is called stuck
            self._jobs = {key: replace(job, awaited_run="") for key, job in self._jobs.items()}

    def names_of(self, runs: Sequence[Item]) -> list[str]:
        """Return a text such as `build (step compile)` for each step."""
        steps = [run for run in runs if run.job and self._is_asked]
        return [f"{self._paths.get(run.job, job_name(run.job))} (step {run.step})" for run in steps]

    def completed(self, answer: ExplainPendingResult, runs: Sequence[Item]) -> ExplainPendingResult:
        """Add the state of the jobs to the answer. `runs` are all that the request selects."""
        if not self._is_asked or self._request.selector != EVERYTHING:
            return answer
        if self._root is not None:
            return replace(answer, workflow=self._summarize(self._root, runs))
        if not runs:
            view = self._service.ingest.watch_caches.get(WORKFLOW_RUN)
            has_looked = self._request.namespace and view is not None and not (view.absent or view.undecodable)
            return replace(answer, workload=WorkloadState(exists=False)) if has_looked else answer
        reason = "Berth does not see the WorkflowRun" if self._request.namespace else "No namespace is named"
        note = f"{reason}, so called Workflows and jobs without a Run are left out."
        return replace(answer, notes=[*answer.notes, note])

    def _summarize(self, root: Related, runs: Sequence[Item]) -> WorkloadState:
        if root.value.has_ended:
            facts = list(self._describe_end(root, runs))
            return WorkloadState(exists=True, summary=root.value.outcome or "ended or cancelled", facts=facts)
        names_by_state = defaultdict(list)
        for state, name in self._states(runs):
            names_by_state[state].append(name)

        counts = []
        facts = []
        for state in (_IN_PROGRESS, _NEEDS_SLOT, _NEEDS_JOBS, _NEEDS_RUN, _LACKS_RUN):
            if names := names_by_state[state]:
                counts.append(f"{counted(len(names), 'job')} {state}")
                facts.append(f"{state[0].upper()}{state[1:]}: {joined(names)}.")
        summary = ", ".join(counts) or "waiting for kruntimes to update its status"
        return WorkloadState(exists=True, summary=summary, facts=facts)

    def _describe_end(self, root: Related, runs: Sequence[Item]) -> Iterator[str]:
        if root.value.message:
            yield f"Its status says: {root.value.message}"
        if failed := self.names_of([run for run in runs if run.phase in ("Failed", "Timeout")]):
            yield f"Failed: {joined(failed)}."
        if unplaced := self.names_of([run for run in runs if not run.assigned_name]):
            yield f"Never got a slot: {joined(unplaced)}."
        if runs:
            yield from self._describe_waits(root, runs)

    def _describe_waits(self, root: Related, runs: Sequence[Item]) -> Iterator[str]:
        waits = Counter[str]()
        for run in runs:
            if run.job and run.arrival and (assigned_at := self._service.kinds.of(run).eligibility.assigned_at(run)):
                waits[run.job] += max(assigned_at - run.arrival, 0)
        for job, wait in waits.most_common(1):
            yield f"The longest wait for slots was {span(wait / SECOND)}, of job {job_name(job)}."
        history = command("berth history workflowrun/{} -n {}", root.name, root.namespace)
        yield f"`{history}` shows where the time went."

    def _states(self, runs: Sequence[Item]) -> Iterator[tuple[str, str]]:
        """Yield the state and the name of each job. A job that has called a Workflow is shown by the jobs of that."""
        steps = [run for run in runs if run.job in self._jobs]
        steps.sort(key=lambda run: self._jobs[run.job].position(run.step))
        latest = {run.job: run for run in steps}
        stages = {key: _progress_of(job, latest.get(key)) for key, job in self._jobs.items()}
        unfinished = {key: job for key, job in self._jobs.items() if stages[key] is not Progress.ENDED}
        for key, job in unfinished.items():
            name = self._paths[key]
            if job.calls:
                continue
            if key in latest and is_waiting(latest[key]):
                yield _NEEDS_SLOT, name
            elif _lacks_awaited_run(job, latest.get(key)):
                yield _LACKS_RUN, f"{name} (Run {job.awaited_run} is gone, and kruntimes does not replace it)"
            elif stages[key] is Progress.IN_PROGRESS:
                yield _IN_PROGRESS, name
            elif needed := [self._paths[other] for other in job.needs if other in unfinished]:
                yield _NEEDS_JOBS, f"{name} (needs {joined(needed)})"
            else:
                yield _NEEDS_RUN, name


def _lacks_awaited_run(job: WorkflowJob, latest: Item | None) -> bool:
    return bool(job.awaited_run) and (latest is None or latest.name in job.runs[:-1])


def _progress_of(job: WorkflowJob, latest: Item | None) -> Progress:
    return progress(job, latest.step, latest.phase) if latest else progress(job)


def _finished_calls(workflow: Related) -> dict[str, WorkflowJob]:
    """Stand in for the jobs by which a finished WorkflowRun has called others, whose Runs belong to it too."""
    return {f"{workflow.uid}/{name}": WorkflowJob(calls=name) for name in workflow.value.called}
