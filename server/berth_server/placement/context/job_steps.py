"""Makes the Runs of a Workflow's job one piece of work: they inherit from their WorkflowRun, and pass on their slot.

kruntimes creates a job's next step only after the last has ended. So the step that has succeeded keeps its place on the
Runtime Pod, and then the next step keeps it until it is reserved. See `Item.job_slot` and `state.kept_places`.

All of this follows from the watches. Nothing is written, so a standby and a restarted server come to the same result.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import Final

from berth_server.framework.kinds import Kinds
from berth_server.objects.candidate import PoolKey
from berth_server.objects.clock import SECOND, Clock, ScheduleWakeup
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import SLOTS, Item, is_waiting
from berth_server.objects.jobs import WORKFLOW_RUN, Progress, WorkflowJob, job_of, progress, workflow_key, workflow_uid
from berth_server.objects.priority_classes import PRIORITY_LABEL, NamedPriority
from berth_server.objects.related import Related
from berth_server.placement.context.priorities import with_priority
from berth_server.placement.context.timers import Deadlines
from berth_server.state.cluster import ClusterState

IDLE_SLOT_SECONDS: Final = 60.0
"""How long a Run keeps a slot that nobody uses, for example while kruntimes' controller is down."""
_DEEPEST_CALL: Final = 16
"""Bounds a walk along called Workflows, whose owner references could form a cycle."""


class _Latest(Mutable):
    """What the Runs have shown of an unfinished job."""

    run_uid: str = ""
    position: int = 0
    phase: str = ""
    pod: str = ""
    """The name of the Runtime Pod of that step, or of one before it."""


class JobSteps:
    """`store` puts a new version of an item into the state. Its caller runs the timers of `expiries`."""

    def __init__(
        self,
        state: ClusterState,
        kinds: Kinds,
        store: Callable[[Item], None],
        clock: Clock,
        schedule_wakeup: ScheduleWakeup,
    ) -> None:
        self._state = state
        self._kinds = kinds
        self._store = store
        self._clock = clock
        self._latest: dict[str, _Latest] = {}
        """By the key of the job."""
        self.expiries: Deadlines[str] = Deadlines(self._expire, schedule_wakeup)
        """By the UID of a Run that keeps a slot."""

    def put_step(self, run: Item) -> None:
        """Store a version of a step, as its kind has translated it."""
        self._store(self._with_inheritance(run))
        self._follow(run.uid)

    def workflow_changed(self, before: Related | None, after: Related | None) -> None:
        """Handle a WorkflowRun that was added, updated or deleted."""
        old_jobs = before.value.jobs if before else {}
        new_jobs = after.value.jobs if after else {}
        for key in [key for key in old_jobs if key not in new_jobs]:
            self._set_slot(self._latest.pop(key, _Latest()).run_uid, "")
        if after is None:
            return

        # The watch of Runs may have been ahead of this one.
        for key, job in new_jobs.items():
            old = old_jobs.get(key, WorkflowJob())
            if job != old:
                followed = set(old.runs if old.steps == job.steps else ())
                self._catch_up(after, key, [name for name in job.runs if name not in followed])
        if before is None or before.value.labels != after.value.labels:
            self._pass_on_labels(after)

    def _catch_up(self, workflow: Related, key: str, new_runs: Iterable[str] = ()) -> None:
        named = (self._state.item_uids.get((workflow.near.kind, workflow.namespace, name)) for name in new_runs)
        for uid in filter(None, named):
            self._follow(uid)
        run = self._state.items.get(self._latest.get(key, _Latest()).run_uid)
        if run is not None and (updated := self._with_inheritance(run)) != run:
            self._store(updated)

    # --- the team and the priority ------------------------------------------------------------------------------------

    def _pass_on_labels(self, root: Related) -> None:
        """Walk level by level, and only to what a caller owns. Any number of jobs can name the same WorkflowRun."""
        callers = {root.name: root}
        for _ in range(_DEEPEST_CALL):
            callees = {}
            for caller in callers.values():
                for key, job in caller.value.jobs.items():
                    self._catch_up(caller, key)
                    called = self._state.related.get((root.near.kind, WORKFLOW_RUN, root.namespace, job.calls))
                    if called is not None and called.value.caller_uid == caller.uid:
                        callees[called.name] = called
            callers = callees

    def _with_inheritance(self, run: Item) -> Item:
        """A step's own label counts first, then that of its WorkflowRun, and then those of the callers."""
        labels = run.labels
        for workflow in self._workflows_above(run):
            labels = workflow.value.labels | labels
        class_name = labels.get(PRIORITY_LABEL)
        priority_class = NamedPriority(class_name) if class_name else None
        share = None if run.share is None else labels.get(self._kinds[run.kind].share_by, "")
        return with_priority(self._state, replace(run, priority_class=priority_class, priority=0, share=share))

    def _workflows_above(self, run: Item) -> Iterator[Related]:
        kind, _resource, namespace, name = workflow_key(run)
        uid = workflow_uid(run.job)
        for _ in range(_DEEPEST_CALL):
            workflow = self._state.related.get((kind, WORKFLOW_RUN, namespace, name))
            if workflow is None or workflow.uid != uid:
                return
            yield workflow
            name = workflow.value.caller
            uid = workflow.value.caller_uid

    # --- the slot -----------------------------------------------------------------------------------------------------

    def _follow(self, uid: str) -> None:
        """Pass the job's slot on, if this Run tells something new. A list shows the steps in any order."""
        run = self._state.items[uid]
        job = job_of(run, self._state.related)
        if job is None or (position := job.position(run.step)) < 0:
            return
        known = self._latest.get(run.job, _Latest())
        if position >= known.position:
            latest = _Latest(uid, position, run.phase or "Pending", run.assigned_name or known.pod)
        else:
            latest = replace(known, pod=known.pod or run.assigned_name)
        if latest == known:
            return  # so a slot that has expired stays free

        self._latest[run.job] = latest
        self._set_slot(latest.run_uid, latest.pod if self._keeps_slot(job, latest.run_uid) else "")
        if known.run_uid != latest.run_uid:
            self._set_slot(known.run_uid, "")

    def _keeps_slot(self, job: WorkflowJob, uid: str) -> bool:
        run = self._state.items.get(uid)
        if run is None or run.group is not None or not (run.succeeded or is_waiting(run)):
            return False
        return progress(job, run.step, run.phase) is Progress.IN_PROGRESS

    def _set_slot(self, uid: str, pod: str) -> None:
        if pod:
            self.expiries.set(uid, self._clock.monotonic() + IDLE_SLOT_SECONDS)
        else:
            self.expiries.cancel(uid)
        run = self._state.items.get(uid)
        if run is not None and run.job_slot != pod:
            queued_as_of = self._turn_for(run, pod) if pod and is_waiting(run) else 0
            self._store(replace(run, job_slot=pod, queued_as_of=queued_as_of))

    def _turn_for(self, step: Item, pod: str) -> int:
        """Return the time as of which a job's next step is queued, or 0 for its own.

        Each step is a new Run, so it would wait behind all tasks, and the jobs that have not begun would wait with it.
        So it takes the turn of the oldest of those jobs. But a step may need one of the tasks. So one job's step stays
        behind them, and thereby *lends* them its slot.

        For example, jobs a and b fill two Pods of one slot. Job c has waited since 0:01, and tasks since 0:02.

        - At 0:10 a's first step ends, and a task takes the slot. No job lends yet, so a's second step gets 0.
        - At 0:20 the same happens to b. Now a lends, so b's second step is queued as of 0:00, just ahead of c.
        """
        # Does another job lend its slot?
        begun = (latest for latest in self._latest.values() if latest.pod)  # few, however many jobs wait to begin
        lending_pods = {run.job_slot for run in self._rivals_of(step, begun) if run.job_slot and not run.queued_as_of}
        if not lending_pods:
            return 0

        # Does a job wait to begin?
        rivals = self._rivals_of(step, self._latest.values())
        oldest_arrival = min((run.arrival for run in rivals if not run.job_slot and run is not step), default=None)
        if oldest_arrival is None:
            return 0

        # Is a lent slot as good for the tasks as this one? That comes last, because it reads the pool's backlog.
        if pod in lending_pods or self._can_tasks_use(step.pool, lending_pods):
            return oldest_arrival - SECOND
        return 0

    def _can_tasks_use(self, pool: PoolKey, names: Iterable[str]) -> bool:
        """Whether one of these Pods is available, and no waiting task may be tied to another."""
        state = self._state
        pods = (state.candidate_named(pool, name) for name in names)
        if not any(pod and not state.availability(pod) for pod in pods):
            return False
        return not any(not run.job and run.may_be_tied for run in state.waiting.of_pool(pool))

    def _rivals_of(self, step: Item, jobs: Iterable[_Latest]) -> Iterator[Item]:
        """Yield the pending steps of these jobs that have the step's pool and priority."""
        pending = (self._state.items.get(latest.run_uid) for latest in jobs if latest.phase == "Pending")
        return (run for run in pending if run and (run.pool, run.priority) == (step.pool, step.priority))

    def _expire(self, uid: str) -> None:
        """While no other job could use the slot either, it costs nothing to stay ahead of those that have not begun."""
        run = self._state.items.get(uid)
        if run is not None:
            self._set_slot(uid, run.job_slot if is_waiting(run) and self._is_pod_closed_to(run) else "")

    def _is_pod_closed_to(self, run: Item) -> bool:
        """Whether the job's Pod is unavailable, full, or kept for higher priorities."""
        state = self._state
        pod = state.candidate_named(run.pool, run.job_slot)
        if pod is None:
            return False
        has_session = any(other.is_exclusive for other in state.items_placed_on(pod.uid))
        is_kept = any(pod.uid in standing.kept for standing in state.kept_places.standings_against(run))
        if state.availability(pod) or has_session or is_kept:
            return True
        urgent = [other for other in state.kept_places.nominees_on(pod) if other.priority > run.priority]
        used = state.occupancy.ledger.use(pod.uid).get(SLOTS, 0)
        return used + len(urgent) >= (pod.capacity or {}).get(SLOTS, 0)
