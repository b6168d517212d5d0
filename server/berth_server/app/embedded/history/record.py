"""Turns Runs, WorkflowRuns and Runtime Pods into jobs and pools. It keeps no source, message or output of a Run."""

import sys
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import accumulate
from typing import Final

from berth_server.app.embedded.history.objects import PastCondition, PastRun, PastStatus, seconds_at
from berth_server.inspection.history.jobs import JSON, Job, Pool, Step
from berth_server.kinds.run.candidate import candidate_of
from berth_server.kinds.run.objects import GROUP_ANNOTATION, WorkflowRun
from berth_server.kinds.run.spec import DEFAULT_REQUESTS, ParsedSpec, parse_spec
from berth_server.kinds.run.workflow_run import job_and_step
from berth_server.objects.candidate import Candidate
from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import PLACED_BY, SLOTS
from berth_server.objects.jobs import job_name, workflow_uid
from berth_server.objects.priority_classes import PRIORITY_LABEL, BasePriorityClass
from berth_server.objects.resources import BasePod, Resource

_LONGEST_CLAIM: Final = 5
"""A Run that stays Scheduled for longer has waited for its Pod, which another scheduler might have avoided."""
_UNKNOWN: Final = 0.0
"""The start or the end of a Run that has none yet."""


class _Workflow(Mutable):
    """A WorkflowRun. Jobs are named by their keys."""

    name: str
    created: float
    labels: dict[str, str]
    needs: dict[str, list[str]]
    calls: dict[str, tuple[str, str]]
    """The namespace and name of the WorkflowRun that a job has called."""


class Record:
    """Add all objects in any order, and then call `finish`."""

    def __init__(self, team_label: str) -> None:
        self.team_label = team_label
        self.now = 0.0
        """When the record was taken. What had not ended by then counts until then."""
        self.classes: list[BasePriorityClass] = []
        self.jobs: list[Job] = []
        """The oldest first."""
        self._jobs: dict[str, Job] = {}
        self._pods: defaultdict[tuple[str, str], list[tuple[Candidate, float]]] = defaultdict(list)
        """The Pods of each Runtime, each with the time since which it is ready."""
        self._workflows: dict[str, _Workflow] = {}
        self._uids: dict[tuple[str, str], str] = {}
        self._called: dict[str, str] = {}
        """The UID of the WorkflowRun that a job has called, by the job's key."""

    def add(self, resource: Resource) -> None:
        """Take one object."""
        match resource:
            case PastRun():
                self._add_run(resource)
            case WorkflowRun():
                self._add_workflow(resource)
            case BasePod():
                self._add_pod(resource)
            case BasePriorityClass():
                self.classes.append(resource)

    def _add_run(self, run: PastRun) -> None:
        metadata = run.metadata
        self.now = max(self.now, run.newest_time)
        job_key, _step = job_and_step(metadata.labels)
        key = job_key or f"{metadata.uid or metadata.namespace + '.' + metadata.name}/"
        step = _step_of(run)
        if key not in self._jobs:
            self._jobs[key] = _job_of(run, key)
        job = self._jobs[key]
        job.steps.append(step)
        job.is_placed_by_berth |= _scheduled(run).message == f"assigned to {step.pod}"  # kruntimes has other words

    def _add_workflow(self, resource: WorkflowRun) -> None:
        metadata = resource.metadata
        inherited = {
            key: value for key, value in (metadata.labels or {}).items() if key in (self.team_label, PRIORITY_LABEL)
        }
        workflow = _Workflow(metadata.name, seconds_at(metadata.creation_timestamp), inherited, {}, {})
        jobs = resource.status.jobs if resource.status else None
        for name, job in (jobs or {}).items():
            key = f"{metadata.uid}/{name}"
            workflow.needs[key] = [f"{metadata.uid}/{need}" for need in job.pre or ()]
            if job.workflow_run_name:
                workflow.calls[key] = metadata.namespace, job.workflow_run_name
        self._workflows[metadata.uid] = workflow
        self._uids[metadata.namespace, metadata.name] = metadata.uid

    def _add_pod(self, pod: BasePod) -> None:
        candidate = candidate_of(pod)
        if candidate is None or candidate.final_phase or pod.metadata.deletion_timestamp:
            return
        conditions = pod.status.conditions if pod.status else None
        changes = [seconds_at(condition.last_transition_time) for condition in conditions or ()]
        ready_since = max([seconds_at(pod.metadata.creation_timestamp), *changes])
        self._pods[candidate.pool.namespace, candidate.pool.name].append((candidate, ready_since))
        if not candidate.unavailable:
            self.now = max(self.now, (candidate.stamp or 0) / SECOND)

    def finish(self) -> None:
        """Complete the jobs from what the other objects say."""
        for job in self._jobs.values():
            for step in job.steps:
                step.is_unfinished = step.end == _UNKNOWN
                step.end = step.end or self.now
                step.start = step.start or step.end
                step.created = min(step.created, step.start)  # the clocks of two machines may differ
            job.steps.sort(key=lambda step: (step.created, step.end))
        self.jobs = sorted(self._jobs.values(), key=lambda job: (job.created, job.end))
        self._follow_calls()
        positions = {job.key: number for number, job in enumerate(self.jobs)}
        for number, job in enumerate(self.jobs):
            job.team = job.labels.get(self.team_label, "")
            # A job that never ran is no need, and neither is a later one, so the needs have no cycle.
            job.needs = [need for need in job.needs if positions.get(need, number) < number]

    def _follow_calls(self) -> None:
        """Go down from each WorkflowRun that nobody has called. A called one inherits its caller's labels and needs."""
        for workflow in self._workflows.values():
            self._called |= {key: self._uids[name] for key, name in workflow.calls.items() if name in self._uids}
        called = set(self._called.values())
        # Those that are called come last, and are left only if they call each other.
        seen = set()
        for root in sorted(self._workflows, key=lambda uid: uid in called):
            stack: list[tuple[str, dict[str, str], list[str]]] = [(root, {}, [])]
            while stack:
                uid, labels, needs_of_caller = stack.pop()
                if uid in seen:
                    continue
                seen.add(uid)
                workflow = self._workflows[uid]
                labels = labels | workflow.labels
                for key, own_needs in workflow.needs.items():
                    needs = list(self._with_called_jobs(own_needs)) or needs_of_caller
                    if key in self._called:
                        stack.append((self._called[key], labels, needs))
                    if job := self._jobs.get(key):
                        job.workflow = workflow.name
                        job.root = self._workflows[root].name
                        job.labels = labels | job.labels
                        job.needs = needs

    def _with_called_jobs(self, keys: Iterable[str]) -> Iterator[str]:
        """Yield these jobs, and those of all WorkflowRuns that they have called, however deep."""
        stack = list(keys)
        seen = set()
        while stack:
            key = stack.pop()
            yield key
            if (uid := self._called.get(key)) is not None and uid not in seen:
                seen.add(uid)
                stack += self._workflows[uid].needs

    def lacks_workflow(self, job: Job) -> bool:
        """Whether the record lacks the WorkflowRun of a job, and with it the job's team and needs."""
        return bool(job_name(job.key)) and workflow_uid(job.key) not in self._workflows

    def workflows_named(self, name: str) -> Iterator[tuple[str, float, list[Job]]]:
        """Yield the namespace, the creation and the jobs of each such WorkflowRun, with the jobs of those it calls."""
        for (namespace, own_name), uid in self._uids.items():
            if own_name == name:
                keys = set(self._with_called_jobs(self._workflows[uid].needs))
                yield namespace, self._workflows[uid].created, [job for job in self.jobs if job.key in keys]

    def by_runtime(self) -> dict[tuple[str, str], list[Job]]:
        """Return the jobs by their namespace and Runtime."""
        jobs = defaultdict(list)
        for job in self.jobs:
            jobs[job.namespace, job.spec["runtime"]].append(job)
        return dict(sorted(jobs.items()))

    def pool_of(self, jobs: Sequence[Job], notes: list[str]) -> Pool:
        """Return the pool of one Runtime's jobs, and give its sessions all slots of a Pod.

        Today's Pods count if the record has them, because the Runs show only the Pods that were used.
        """
        namespace = jobs[0].namespace
        runtime = jobs[0].spec["runtime"]
        seen_pods, seen_slots = _most_seen(jobs)
        today = self._pods.get((namespace, runtime), [])
        if not today:
            notes.append("The record has no Pods of this Runtime, so its size is the most that the Runs show.")
            pool = Pool(namespace, runtime, seen_pods, {SLOTS: seen_slots})
        else:
            newest, last_change = max(today, key=lambda pair: pair[1])
            if seen_pods > len(today) or last_change > jobs[0].created:
                notes.append(f"The size is today's, and may have changed. The Runs used up to {seen_pods} at one time.")
            ready = {pod.name: (since, self.now) for pod, since in today if since and not pod.unavailable}
            pool = Pool(namespace, runtime, len(today), newest.capacity or {SLOTS: seen_slots}, newest.labels, ready)
        for job in jobs:
            if job.mode == "session":
                job.slots = pool.slots
        return pool


def _most_seen(jobs: Iterable[Job]) -> tuple[int, int]:
    """Return the most Pods that were in use at one time, and the most slots of one Pod."""
    uses = defaultdict(list)
    for job in jobs:
        for step in job.steps:
            uses[step.pod].append((step.start, step.end, 1 if job.mode == "session" else job.slots))
    uses.pop("", None)
    lives = [(min(spans)[0], max(end for _, end, _ in spans) + 1, 1) for spans in uses.values()]
    return _highest(lives), max(map(_highest, uses.values()), default=1)


def _highest(spans: Iterable[tuple[float, float, int]]) -> int:
    """Stack spans of a start, an end and a height. An end comes before a start of the same second."""
    changes: Counter[float] = Counter()
    tallest = 1
    for start, end, height in spans:
        changes[start] += height
        changes[end] -= height
        tallest = max(tallest, height)
    return max([tallest, *accumulate(changes[time] for time in sorted(changes))])


def _step_of(run: PastRun) -> Step:
    metadata = run.metadata
    status = run.status or PastStatus()
    end = status.completion_time.timestamp() if status.completion_time else seconds_at(metadata.deletion_timestamp)
    step = Step(
        metadata.name, seconds_at(metadata.creation_timestamp), _UNKNOWN, end, is_retry=(status.attempt or 1) > 1
    )
    # A Run that waits for its next attempt may still show the start of the last.
    if status.start_time and status.phase not in ("Pending", "Scheduled"):
        step.start = status.start_time.timestamp()
        step.end = end and max(end, step.start)
        step.pod = sys.intern(status.assigned_pod or "?")
        assigned = _scheduled(run).last_transition_time
        claim = step.start - assigned.timestamp() if assigned else 0
        step.claim = claim if 0 < claim <= _LONGEST_CLAIM else 0
    return step


def _scheduled(run: PastRun) -> PastCondition:
    conditions = run.status.conditions if run.status else None
    return next((each for each in conditions or () if each.type == "Scheduled"), PastCondition())


def _job_of(run: PastRun, key: str) -> Job:
    metadata = run.metadata
    parsed = parse_spec(run.spec)
    is_step = bool(job_name(key))
    labels = metadata.labels or {}
    annotations = {name: value for name, value in (metadata.annotations or {}).items() if "kubectl." not in name}
    has_own_workspace = bool(parsed.workspace_name) and not is_step
    is_tied = any([run.spec.affinity, has_own_workspace, PLACED_BY in labels, GROUP_ANNOTATION in annotations])
    workflow = metadata.workflow.partition("/")[2] if is_step else ""
    return Job(
        key=key,
        name=job_name(key) or metadata.name,
        namespace=sys.intern(metadata.namespace),
        spec=_spec_of(run, parsed),
        steps=[],
        labels=labels,
        annotations=annotations or None,
        mode=parsed.mode or "task",
        slots=dict(parsed.requests)[SLOTS],
        workflow=workflow,
        root=workflow,
        is_tied=is_tied,
        is_plain=not is_tied and parsed.requests == DEFAULT_REQUESTS and not parsed.is_exclusive,
        has_ttl=run.spec.ttl_seconds_after_finished is not None,
    )


def _spec_of(run: PastRun, parsed: ParsedSpec) -> JSON:
    spec = run.spec
    given = {
        "resources": spec.resources,
        "affinity": spec.affinity,
        "workspace": spec.workspace,
        "timeout": spec.timeout,
    }
    mode = _mode_of(parsed.mode or "task", ends_when_idle=parsed.ends_when_idle)
    return {"runtime": sys.intern(parsed.runtime), "mode": mode} | {
        name: value for name, value in given.items() if value
    }


@lru_cache
def _mode_of(mode: str, *, ends_when_idle: bool) -> JSON:
    """A scheduler reads nothing else of `spec.mode`, which may have long arguments."""
    return {mode: {"idleTimeoutSeconds": 1} if ends_when_idle else {}}
