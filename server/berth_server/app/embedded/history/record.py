"""Turns Runs, WorkflowRuns and Runtime Pods into jobs and pools. It keeps no source, message or output of a Run."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate
from typing import TYPE_CHECKING, Final

from msgspec import structs

from berth_server.app.embedded.history.objects import PastCondition, PastRun, PastStatus, seconds_at
from berth_server.inspection.history.jobs import PastJob, PastPool, PastStep
from berth_server.kinds.run.candidate import candidate_of
from berth_server.kinds.run.objects import GROUP_ANNOTATION, WorkflowJobStatus, WorkflowRun, WorkflowStatus
from berth_server.kinds.run.spec import DEFAULT_REQUESTS, parse_spec
from berth_server.kinds.run.workflow_run import ACTION_STEP_LABEL, JOB_LABEL, job_and_step
from berth_server.objects.clock import SECOND
from berth_server.objects.item import PLACED_BY, SLOTS
from berth_server.objects.jobs import job_name, workflow_uid
from berth_server.objects.priority_classes import PRIORITY_LABEL, BasePriorityClass
from berth_server.objects.resources import BasePod, Resource

if TYPE_CHECKING:
    from berth_server.objects.candidate import Candidate

_LONGEST_CLAIM: Final = 5
"""A Run that stays Scheduled for longer has waited for its Pod, which another scheduler might have avoided."""
_LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
_SCHEDULED_BY: Final = ("runtime", "resources", "affinity", "workspace", "timeout")
_NOT_REPLAYED: Final = {PLACED_BY, GROUP_ANNOTATION, JOB_LABEL, ACTION_STEP_LABEL, _LAST_APPLIED}


class PastRecord:
    """Add all objects in any order, and then call `finish`."""

    def __init__(self, team_label: str) -> None:
        self.team_label = team_label
        self.now = 0.0
        """When the record was taken. What had not ended by then counts until then."""
        self.classes: list[BasePriorityClass] = []
        self.jobs: list[PastJob] = []
        """The oldest first."""
        self._jobs: dict[str, PastJob] = {}
        self._pods: defaultdict[tuple[str, str], list[tuple[Candidate, float]]] = defaultdict(list)
        """The Pods of each Runtime, each with the time since which it is ready."""
        self._workflows: dict[str, WorkflowRun] = {}
        """By their UIDs."""
        self._called: dict[str, str] = {}
        """The UID of the WorkflowRun that a job has called, by the job's key."""

    def add(self, resource: Resource) -> None:
        """Take one object."""
        match resource:
            case PastRun():
                self._add_run(resource)
            case WorkflowRun():
                self._workflows[resource.metadata.uid] = resource
            case BasePod():
                self._add_pod(resource)
            case BasePriorityClass():
                self.classes.append(resource)

    def _add_run(self, run: PastRun) -> None:
        metadata = run.metadata
        self.now = max(self.now, run.newest_time)
        job_key, _step = job_and_step(metadata.labels)
        key = job_key or f"{metadata.uid or metadata.namespace + '.' + metadata.name}/"
        if key not in self._jobs:
            self._jobs[key] = _job_of(run, key)
        job = self._jobs[key]
        step = _step_of(run)
        job.steps.append(step)
        job.is_placed_by_berth |= _scheduled(run).message == f"assigned to {step.pod}"  # kruntimes has other words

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
                step.end = step.end or self.now
                step.start = step.start or step.end
                step.created = min(step.created, step.start)  # the clocks of two machines may differ
            job.steps.sort(key=lambda step: (step.created, step.end))
        # Times are whole seconds, so the starts show the order within one.
        self.jobs = sorted(self._jobs.values(), key=lambda job: (job.created, job.steps[0].start, job.end))
        self._find_calls()
        self._follow_calls()
        positions = {job.key: number for number, job in enumerate(self.jobs)}
        for number, job in enumerate(self.jobs):
            job.team = job.labels.get(self.team_label, "")
            # A job that never ran is no need, and neither is a later one, so the needs have no cycle.
            job.needs = [need for need in job.needs if positions.get(need, number) < number]

    def _find_calls(self) -> None:
        uids = {(each.metadata.namespace, each.metadata.name): uid for uid, each in self._workflows.items()}
        for uid, workflow in self._workflows.items():
            names = {key: (workflow.metadata.namespace, job.workflow_run_name) for key, job in self._jobs_of(uid)}
            self._called |= {key: uids[name] for key, name in names.items() if name in uids}

    def _follow_calls(self) -> None:
        """Go down from each WorkflowRun that nobody has called. A called one inherits its caller's labels and needs."""
        called = set(self._called.values())
        # Those that are called lie at the bottom, and are still unseen at their turn only if they call each other.
        roots = sorted(self._workflows, key=lambda uid: uid not in called)
        stack: list[tuple[str, str, dict[str, str], list[str]]] = [(uid, uid, {}, []) for uid in roots]
        unseen = dict(self._workflows)
        while stack:
            uid, root, labels, needs_of_caller = stack.pop()
            if uid not in unseen:
                continue
            own_labels = unseen.pop(uid).metadata.labels or {}
            labels = labels | {key: own_labels[key] for key in own_labels.keys() & {self.team_label, PRIORITY_LABEL}}
            for key, status in self._jobs_of(uid):
                needs = self._with_called_jobs(f"{uid}/{need}" for need in status.pre or ()) or needs_of_caller
                if key in self._called:
                    stack.append((self._called[key], root, labels, needs))
                if job := self._jobs.get(key):
                    job.root = self._workflows[root].metadata.name
                    job.labels = labels | job.labels
                    job.needs = needs

    def _jobs_of(self, uid: str) -> list[tuple[str, WorkflowJobStatus]]:
        status = self._workflows[uid].status or WorkflowStatus()
        return [(f"{uid}/{name}", job) for name, job in (status.jobs or {}).items()]

    def _with_called_jobs(self, keys: Iterable[str]) -> list[str]:
        """Return these jobs, and those of all WorkflowRuns that they have called, however deep."""
        found = list(keys)
        seen = set()
        for key in found:  # the list grows meanwhile
            if key in self._called and key not in seen:
                seen.add(key)
                found.extend(inner for inner, _ in self._jobs_of(self._called[key]))
        return found

    def lacks_workflow(self, job: PastJob) -> bool:
        """Whether the record lacks the WorkflowRun of a job, and with it the job's team and needs."""
        return bool(job_name(job.key)) and workflow_uid(job.key) not in self._workflows

    def builds_named(self, kind: str, name: str) -> Iterator[tuple[str, float, list[PastJob]]]:
        """Yield the namespace, the creation and the jobs of each such Run, or WorkflowRun with those that it calls."""
        if kind == "run":
            for job in self.jobs:
                for step in job.steps:
                    if step.name == name:
                        yield job.namespace, step.created, [structs.replace(job, steps=[step])]
        for uid, workflow in self._workflows.items():
            if kind == "workflowrun" and workflow.metadata.name == name:
                keys = set(self._with_called_jobs(key for key, _ in self._jobs_of(uid)))
                jobs = [job for job in self.jobs if job.key in keys]
                yield workflow.metadata.namespace, seconds_at(workflow.metadata.creation_timestamp), jobs

    def by_runtime(self) -> dict[tuple[str, str], list[PastJob]]:
        """Return the jobs by their namespace and Runtime."""
        jobs = defaultdict(list)
        for job in self.jobs:
            jobs[job.namespace, job.spec["runtime"]].append(job)
        return dict(sorted(jobs.items()))

    def pool_of(self, jobs: Sequence[PastJob], notes: list[str]) -> PastPool:
        """Return the pool of one Runtime's jobs, and give its sessions all slots of a Pod.

        Today's Pods count if the record has them, because the Runs show only the Pods that were used.
        """
        namespace = jobs[0].namespace
        runtime = jobs[0].spec["runtime"]
        seen_pods, seen_slots = _most_seen(jobs)
        today = self._pods.get((namespace, runtime), [])
        if not today:
            notes.append("The record has no Pods of this Runtime, so its size is the most that the Runs show.")
            pool = PastPool(namespace, runtime, seen_pods, {SLOTS: seen_slots})
        else:
            newest, last_change = max(today, key=lambda pair: pair[1])
            if seen_pods > len(today) or last_change > jobs[0].created:
                notes.append(f"The size is today's, and may have changed. The Runs used up to {seen_pods} at one time.")
            ready = {pod.name: (since, self.now) for pod, since in today if since and not pod.unavailable}
            capacity = newest.capacity or {SLOTS: seen_slots}
            pool = PastPool(namespace, runtime, len(today), capacity, newest.labels or {}, ready)
        for job in jobs:
            if job.mode == "session":
                job.slots = pool.slots
        return pool


def _most_seen(jobs: Iterable[PastJob]) -> tuple[int, int]:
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


def _step_of(run: PastRun) -> PastStep:
    """A start or an end that the Run does not have yet is 0."""
    metadata = run.metadata
    status = run.status or PastStatus()
    end = status.completion_time.timestamp() if status.completion_time else seconds_at(metadata.deletion_timestamp)
    step = PastStep(metadata.name, seconds_at(metadata.creation_timestamp), 0, end, is_unfinished=not end)
    step.is_retry = (status.attempt or 1) > 1
    # A Run that waits for its next attempt may still show the start of the last.
    if status.start_time and status.phase not in ("Pending", "Scheduled"):
        step.start = status.start_time.timestamp()
        step.end = end and max(end, step.start)
        step.pod = status.assigned_pod or "?"
        assigned = _scheduled(run).last_transition_time
        claim = step.start - assigned.timestamp() if assigned else 0
        step.claim = claim if 0 < claim <= _LONGEST_CLAIM else 0
    return step


def _scheduled(run: PastRun) -> PastCondition:
    conditions = run.status.conditions if run.status else None
    return next((each for each in conditions or () if each.type == "Scheduled"), PastCondition())


def _job_of(run: PastRun, key: str) -> PastJob:
    metadata = run.metadata
    parsed = parse_spec(run.spec)
    mode = parsed.mode or "task"
    spec = {name: value for name in _SCHEDULED_BY if (value := getattr(run.spec, name))}
    spec["mode"] = {mode: {"idleTimeoutSeconds": int(parsed.ends_when_idle)}}  # without a task's arguments
    workflow = metadata.workflow.partition("/")[2] if job_name(key) else ""
    job = PastJob(key, job_name(key) or metadata.name, metadata.namespace, spec, [], mode=mode, workflow=workflow)

    # A replay has no caller and no PodGroup, for which a Run would wait. kubectl's annotation has the Run's source.
    labels = metadata.labels or {}
    annotations = metadata.annotations or {}
    job.labels = {name: labels[name] for name in labels.keys() - _NOT_REPLAYED}
    job.annotations = {name: annotations[name] for name in annotations.keys() - _NOT_REPLAYED}
    job.root = workflow
    job.slots = dict(parsed.requests)[SLOTS]
    job.is_held_back = PLACED_BY in labels or GROUP_ANNOTATION in annotations
    job.is_tied = job.is_held_back or "affinity" in spec or ("workspace" in spec and not workflow)
    job.is_plain = not (job.is_tied or parsed.fault or parsed.is_exclusive) and parsed.requests == DEFAULT_REQUESTS
    job.has_ttl = run.spec.ttl_seconds_after_finished is not None
    return job
