"""Says for which workspaces a Runtime Pod must stay. A job's workspace outlasts the job, but is never used again."""

from collections.abc import Iterable, Iterator
from typing import ClassVar, Final

from berth_server.kinds.run.first_use import Lookup, why_no_moves
from berth_server.kinds.run.objects import RUN, PersistentWorkspace
from berth_server.kinds.run.workspace import Workspace
from berth_server.kinds.run.workspace_history import USE
from berth_server.objects.candidate import Candidate
from berth_server.objects.jobs import WORKFLOW_RUN, Progress, progress
from berth_server.objects.related import FORBIDDEN, FROM_FILES, Related

BLIND: Final = RUN, FORBIDDEN, "", WORKFLOW_RUN
"""The key of the marker which says that Berth cannot list WorkflowRuns."""
_ByPod = dict[tuple[str, str], dict[str, Workspace]]
"""By the namespace and the name of the Pod."""


class NeededWorkspaces:
    """A `RelatedIndex`. It lets a question skip the workspaces of finished jobs, of which a Pod may have thousands."""

    KINDS: ClassVar[frozenset[str]] = frozenset({PersistentWorkspace.kind, WORKFLOW_RUN})

    def __init__(self, related: Iterable[Related] = ()) -> None:
        self._of_jobs: _ByPod = {}
        """And then by the key of the job."""
        self._others: _ByPod = {}
        """And then by name."""
        self._unfinished_jobs: set[str] = set()
        for each in related:
            self.apply(None, each)

    def __bool__(self) -> bool:
        return bool(self._of_jobs or self._others)

    def on(self, pod: Candidate, related: Lookup, *, is_blind: bool) -> Iterator[Workspace]:
        """Yield the workspaces for which the Pod must stay. `is_blind` says that Berth cannot list WorkflowRuns."""
        key = pod.namespace, pod.name
        yield from (workspace for workspace in self._others.get(key, {}).values() if workspace.is_on(pod))

        of_jobs = self._of_jobs.get(key, {})
        may_lack_workflows = is_blind or related(FROM_FILES, "", "")
        for job in of_jobs if may_lack_workflows else of_jobs.keys() & self._unfinished_jobs:
            if of_jobs[job].is_on(pod) and _is_needed_by_job(of_jobs[job], pod.namespace, related):
                yield of_jobs[job]

    def apply(self, before: Related | None, after: Related | None) -> None:
        """Record the change of one object."""
        if before is not None and before.kind == WORKFLOW_RUN:
            self._unfinished_jobs.difference_update(before.value.jobs)
        elif before is not None and before.kind == PersistentWorkspace.kind:
            by_pod, pod, key = self._place_of(before)
            by_pod.get(pod, {}).pop(key, None)
            if not by_pod.get(pod):
                by_pod.pop(pod, None)

        if after is not None and after.kind == WORKFLOW_RUN:
            self._unfinished_jobs.update(after.value.jobs)
        elif after is not None and after.kind == PersistentWorkspace.kind:
            by_pod, pod, key = self._place_of(after)
            by_pod.setdefault(pod, {})[key] = after.value

    def _place_of(self, related: Related) -> tuple[_ByPod, tuple[str, str], str]:
        workspace: Workspace = related.value
        by_pod = self._of_jobs if workspace.job else self._others
        return by_pod, (related.namespace, workspace.bound_pod), workspace.job or workspace.name


def _is_needed_by_job(workspace: Workspace, namespace: str, related: Lookup) -> bool:
    workflow = related(WORKFLOW_RUN, namespace, workspace.workflow)
    if workflow is None:
        return True  # in doubt
    job = workflow.jobs.get(workspace.job)
    use = related(USE, namespace, workspace.name)
    if job and use and job.awaited_run and job.awaited_run == use.deleted_step:
        return False
    state = progress(job, was_assigned=bool(workspace.first_run or use))
    if state is Progress.NOT_BEGUN:
        return bool(why_no_moves(namespace, related)) or not workspace.may_move
    return state is Progress.IN_PROGRESS
