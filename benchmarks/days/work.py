"""Draws the work that arrives in a day. It follows from the day's name, so every scheduler gets the same."""

import math
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import count, cycle
from random import Random
from typing import Final

from benchmarks.days.days import Class, Day, Event
from testkit.kruntimes import manifests
from testkit.kruntimes.controller import JSON, name_of

TEAM_LABEL: Final = "berth.dev/team"
URGENT: Final = "urgent"
BUILD_STEP: Final = "s1"
"""The step that follows a job's checkout."""
WORKFLOWS: Final = (
    Class.WORKFLOW,
    Class.URGENT_WORKFLOW,
    Class.MATRIX,
    Class.PULL_REQUEST,
    Class.CHAINS,
    Class.FAN_OUT,
)
SESSIONS: Final = (Class.SESSION, Class.URGENT_SESSION)

_MEAN_SECONDS: Final = {Class.BACKLOG: 20, Class.CACHED_TASK: 10} | dict.fromkeys((Class.LONG_TASK, *SESSIONS), 240)
_USUAL_SECONDS: Final = 25
_LARGE_POOL_SLOTS: Final = 24
"""In a pool with more slots, steps and short tasks last longer, so that its day does not take too long to play."""
_RETRIES: Final = {"maxAttempts": 3, "backoff": "5s"}
_OWN_TEAMS: Final = {Class.MATRIX: "nightly", Class.PULL_REQUEST: "web"}
_JOBS_IN_A_CHAIN: Final = 10
_TASKS_OF_A_FAN_OUT: Final = 4


@dataclass
class Work:
    """One thing that a user asks for, and what has become of it."""

    class_: Class
    manifest: JSON
    seconds: int
    """How long it takes if it never waits."""
    slot_seconds: int
    at: int = 0
    tasks: tuple[JSON, ...] = ()
    """Those that a Workflow submits and waits for."""
    result: str = field(default="hung", init=False)
    """Becomes `done` or `lost`."""
    waited: int = field(default=0, init=False)

    @property
    def name(self) -> str:
        """The name of its Run or WorkflowRun."""
        return name_of(self.manifest)


def draw_work(name: str, day: Day) -> list[Work]:
    """Return the work in the order of its arrival."""
    drawer = _Drawer(day, Random(f"work {name}"))
    work = [each for class_, percent in day.loads.items() for each in drawer.stream(class_, percent)]
    work += [each for event in day.events if isinstance(event.what, Class) for each in drawer.burst(event)]
    return sorted(work, key=lambda each: each.at)


class _Drawer:
    def __init__(self, day: Day, rng: Random) -> None:
        self._day = day
        self._rng = rng
        self._numbers = count()
        self._has_workspace = cycle((True, False))
        self._pace = math.sqrt(max(1, day.pods * day.slots / _LARGE_POOL_SLOTS))

    def stream(self, class_: Class, percent: int) -> Iterator[Work]:
        """Yield work that arrives at random times, and is just enough for its load. Functions come early, and stay."""
        day = self._day
        missing = percent / 100 * day.pods * day.slots * day.seconds
        while missing > 0:
            work = self._one(Event(0, class_))
            work.at = self._rng.randrange(day.seconds // 8 if class_ is Class.FUNCTION else day.seconds)
            if self._rng.random() * work.slot_seconds < missing:
                yield work
            missing -= work.slot_seconds

    def burst(self, event: Event) -> Iterator[Work]:
        """Yield one Workflow with the event's number of jobs or chains, or else that many pieces of work."""
        for number in range(1 if event.what in (Class.MATRIX, Class.CHAINS) else event.count):
            work = self._one(event)
            work.at = event.at + number * event.seconds // event.count
            yield work

    def _one(self, event: Event) -> Work:
        class_ = Class(event.what)
        name = f"{class_.name.lower().replace('_', '-')}-{next(self._numbers)}"
        if class_ in SESSIONS:
            return self._session(class_, name, event.lasts)
        if class_ is Class.FUNCTION:
            return self._function(name, event.lasts)
        if class_ is Class.CHAINS:
            work = self._chains(name, event.count)
        elif class_ is Class.FAN_OUT:
            work = self._fan_out(name)
        elif class_ in WORKFLOWS:
            work = self._workflow(class_, name, event.count if class_ is Class.MATRIX else 1, event.lasts)
        else:
            work = self._task(class_, name, event.lasts)
        work.manifest = manifests.labelled(work.manifest, self._labels(class_, event.team))
        return work

    def _session(self, class_: Class, name: str, lasts: int) -> Work:
        """The SDKs set no labels, unless they are wrapped as in examples/sandboxes.py."""
        seconds = lasts or self._seconds(class_)
        manifest = manifests.session(name, lease_seconds=seconds)
        if class_ is Class.URGENT_SESSION:
            manifest = manifests.labelled(manifest, self._labels(class_))
        return Work(class_, manifest, seconds, seconds * self._day.slots)

    def _function(self, name: str, lasts: int) -> Work:
        """Of the functions that stay, every other has a workspace, for example for its model."""
        if lasts:
            return Work(Class.FUNCTION, manifests.function(name, idle_seconds=lasts), lasts, lasts)
        workspace = {"workspace": {"name": name}} if next(self._has_workspace) else {}
        manifest = manifests.function(name, retryPolicy=_RETRIES, **workspace)
        return Work(Class.FUNCTION, manifest, self._day.seconds, self._day.seconds)

    def _task(self, class_: Class, name: str, lasts: int) -> Work:
        if class_ is Class.FAULTY:
            return Work(class_, manifests.task(name, "sleep 2; exit 1"), 2, 2)
        seconds = lasts or self._seconds(class_)
        retries = {"retryPolicy": _RETRIES} if class_ is Class.RETRIED_TASK else {}
        workspace = "cache" if class_ is Class.CACHED_TASK else ""
        return Work(class_, manifests.task(name, f"sleep {seconds}", workspace=workspace, **retries), seconds, seconds)

    def _workflow(self, class_: Class, name: str, jobs: int, lasts: int) -> Work:
        """The jobs of a stage need all those of the stage before. A job is a checkout, and then two to four steps."""
        rng = self._rng
        widths = (1, rng.randint(2, 5), 1) if class_ is Class.WORKFLOW else (jobs,)
        specs: dict[str, JSON] = {}
        needs: list[str] = []
        longest_path = slot_seconds = 0
        for stage, width in enumerate(widths):
            steps = {f"j{stage}-{number}": self._steps(class_, lasts) for number in range(width)}
            specs |= {job: manifests.job(*seconds, needs=needs) for job, seconds in steps.items()}
            needs = list(steps)
            longest_path += max(sum(seconds) + len(seconds) * self._day.gap for seconds in steps.values())
            slot_seconds += sum(map(sum, steps.values()))
        return Work(class_, manifests.workflow_run(name, **specs), longest_path, slot_seconds)

    def _chains(self, name: str, chains: int) -> Work:
        seconds = [[self._rng.randint(40, 80) for _ in range(_JOBS_IN_A_CHAIN)] for _ in range(chains)]
        specs = {}
        for chain, durations in enumerate(seconds):
            for number, duration in enumerate(durations):
                needs = [f"j{chain}-{number - 1}"] if number else []
                specs[f"j{chain}-{number}"] = manifests.job(duration, needs=needs)
        totals = [sum(durations) for durations in seconds]
        longest_path = max(totals) + _JOBS_IN_A_CHAIN * self._day.gap
        return Work(Class.CHAINS, manifests.workflow_run(name, **specs), longest_path, sum(totals))

    def _fan_out(self, name: str) -> Work:
        first_step = self._rng.randint(4, 8)
        task_seconds = 10
        tasks = [manifests.task(f"{name}-task-{each}", f"sleep {task_seconds}") for each in range(_TASKS_OF_A_FAN_OUT)]
        manifest = manifests.workflow_run(name, job=manifests.job(first_step, math.inf))
        return Work(Class.FAN_OUT, manifest, task_seconds, first_step + len(tasks) * task_seconds, tasks=tuple(tasks))

    def _steps(self, class_: Class, lasts: int) -> list[int]:
        checkout = self._rng.randint(2, 6)
        if lasts:
            return [checkout, lasts]
        return [checkout, *(self._seconds(class_) for _ in range(self._rng.randint(2, 4)))]

    def _seconds(self, class_: Class) -> int:
        """Durations are log-normal, and at most four times their mean."""
        mean = _MEAN_SECONDS.get(class_, _USUAL_SECONDS * self._pace)
        spread = 0.3 if class_ is Class.LONG_TASK else 0.8
        return math.ceil(mean * min(4, self._rng.lognormvariate(-(spread**2) / 2, spread)))

    def _labels(self, class_: Class, team: str | None = None) -> dict[str, str]:
        """A Workflow has them only on its WorkflowRun."""
        labels = {}
        if team is not None:
            labels = {TEAM_LABEL: team} if team else {}
        elif class_ in _OWN_TEAMS:
            labels[TEAM_LABEL] = _OWN_TEAMS[class_]
        elif self._day.teams:
            is_sweep = class_ in (Class.BACKLOG, Class.FAULTY)
            labels[TEAM_LABEL] = f"team-{0 if is_sweep else self._rng.randrange(self._day.teams)}"
        if class_ in (Class.URGENT_TASK, Class.URGENT_WORKFLOW, Class.URGENT_SESSION):
            labels["berth.dev/priority-class"] = URGENT
        return labels
