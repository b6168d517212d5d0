"""Says what a day is made of. A day has a name, or else the number of the seed that draws it."""

from collections.abc import Mapping
from enum import StrEnum
from random import Random
from typing import Final, NamedTuple


class Class(StrEnum):
    """A class of work. Outcomes are counted by class."""

    TASK = "tasks"
    LONG_TASK = "long tasks"
    RETRIED_TASK = "tasks with retries"
    URGENT_TASK = "urgent tasks"
    BACKLOG = "tasks of a backlog"
    STEADY_TASK = "steady tasks"
    """Their user keeps a fixed number of them unfinished, until all have been submitted."""
    WORKFLOW = "Workflows"
    URGENT_WORKFLOW = "urgent Workflows"
    MATRIX = "matrices"
    PULL_REQUEST = "pull requests"
    """A small Workflow that arrives just after another team's matrix."""
    CHAINS = "chained Workflows"
    """Each job needs the one before it, so the Workflow is old when its later jobs arrive."""
    FAN_OUT = "Workflows that wait for tasks"
    """The first step of the only job submits tasks, and the second runs until they have ended."""
    SESSION = "sessions"
    URGENT_SESSION = "urgent sessions"
    FUNCTION = "functions"
    CACHED_TASK = "tasks with a cache"
    FAULTY = "faulty Runs"
    """They fail wherever they run, so they are not counted."""


class Incident(StrEnum):
    """What can happen to the pool, or to Berth."""

    DRAIN = "drain"
    """`count` Nodes are cordoned, and after `seconds` they are drained one by one."""
    CORDON = "cordon"
    ROLLOUT = "rollout"
    BROKEN_ROLLOUT = "broken rollout"
    """The new Pods fail every Run, and only `count` of them can start."""
    SCALE_UP = "scale-up"
    SCALE_DOWN = "scale-down"
    BROKEN_POD = "broken Pod"
    """`count` Pods fail each Run after `lasts` seconds, or after one."""
    STUCK_POD = "Pod that claims nothing"
    BROKEN_BUILDS = "Pod that fails builds"
    RESTART = "restart of Berth"
    DEAD_NODE = "dead Node"
    """The Pods of `count` Nodes fall silent, and are deleted after `seconds`."""
    DELETED_STEP = "deleted step"
    """Somebody deletes a running step on the Node that a drain takes first."""


FAULTS: Final = (Incident.BROKEN_POD, Incident.BROKEN_BUILDS, Incident.BROKEN_ROLLOUT)


class Event(NamedTuple):
    """An incident, or a burst of `count` tasks or jobs. The tasks arrive over `seconds`."""

    at: int
    what: Incident | Class
    count: int = 1
    seconds: int = 0
    lasts: int = 0
    """How long each task, session or function lasts, or the one step after a job's checkout. With 0, that is drawn."""
    team: str | None = None
    """The team of this work, in place of the usual one. With "" it has none."""

    def __str__(self) -> str:
        return f"{self.what} ({self.count})" if self.count > 1 else self.what


class Day(NamedTuple):
    """Work arrives for `seconds`, and the day goes on until that work has ended."""

    pods: int
    slots: int
    loads: Mapping[Class, int]
    """The percent of the slots that each class of steady work uses."""
    events: tuple[Event, ...] = ()
    seconds: int = 900
    teams: int = 0
    gap: int = 1
    """The seconds between two steps of a job."""
    has_guard: bool = True

    def __str__(self) -> str:
        loads = [f"{percent} % {name}" for name, percent in self.loads.items()]
        events = [f"{event} at {event.at} s" for event in self.events]
        teams = [f"{self.teams} teams"] if self.teams else []
        guard = [] if self.has_guard else ["no guard"]
        return ", ".join([f"{self.pods} Pods x {self.slots} slots", *loads, *teams, *events, *guard])

    def has(self, *incidents: Incident) -> bool:
        """Whether any of the incidents happens."""
        return any(event.what in incidents for event in self.events)


def day_named(name: str) -> Day:
    """Return a named day, or the day of a seed."""
    return NAMED[name] if name in NAMED else _draw(int(name))


# --- the named days ---------------------------------------------------------------------------------------------------


def _ci(*events: Event) -> Day:
    return Day(12, 2, {Class.WORKFLOW: 70}, events)


def _tasks(load: int, *events: Event, seconds: int = 300) -> Day:
    """There is no guard, so these days show what placement alone saves."""
    return Day(12, 2, {Class.TASK: load}, events, seconds, has_guard=False)


def _beside_a_matrix(class_: Class) -> Day:
    """Several come one after the other, because the wait of a single one may be chance."""
    return Day(4, 2, {}, (Event(0, Class.MATRIX, 60), *(Event(at, class_) for at in range(60, 540, 60))))


_COMMON_CASES: Final = {
    "ci": _ci(),
    "ci-sessions": _ci()._replace(loads={Class.WORKFLOW: 58, Class.SESSION: 17}),
    "ci-scale-up": _ci(Event(300, Incident.SCALE_UP, 6))._replace(pods=6, loads={Class.WORKFLOW: 140}),
    "ci-rollout": _ci(Event(300, Incident.ROLLOUT)),
    "ci-broken-pod": _ci(Event(300, Incident.BROKEN_POD)),
    "ci-broken-builds": _ci(Event(300, Incident.BROKEN_BUILDS))._replace(seconds=2700),  # a pause pays off late
    "quiet-broken-pod": _tasks(40, Event(60, Incident.BROKEN_POD), seconds=900),
    "busy-broken-pod": _tasks(85, Event(60, Incident.BROKEN_POD), seconds=900),
    "sudden-drain": _tasks(85, Event(60, Incident.DRAIN)),
    "quiet-announced-drain": _tasks(40, Event(60, Incident.DRAIN, seconds=120)),
    "busy-announced-drain": _tasks(85, Event(60, Incident.DRAIN, seconds=120)),
    "lasting-cordon": _tasks(85, Event(60, Incident.CORDON, 2)),
    "unguarded-rollout": _tasks(85, Event(60, Incident.ROLLOUT)),
    "broken-rollout": _tasks(85, Event(60, Incident.BROKEN_ROLLOUT, 3)),
    "faulty-trickle": _tasks(85, Event(60, Class.FAULTY, 120, seconds=240)),
    "faulty-burst": _tasks(85, Event(60, Class.FAULTY, 300)),
    "matrix-and-scale-up": Day(2, 2, {}, (Event(0, Class.MATRIX, 40), Event(90, Incident.SCALE_UP, 18))),
    "pull-request": _beside_a_matrix(Class.PULL_REQUEST),
    "urgent-job": _beside_a_matrix(Class.URGENT_WORKFLOW),
    "backlog-and-broken-pod": Day(
        10, 2, {}, (Event(0, Incident.BROKEN_POD), Event(0, Class.LONG_TASK, 20), Event(125, Class.BACKLOG, 100))
    ),
    "function-and-drain": Day(2, 4, {Class.FUNCTION: 25, Class.TASK: 30}, (Event(180, Incident.DRAIN, 2),), 300),
    "sessions-in-a-large-pool": Day(20, 8, {Class.TASK: 15, Class.LONG_TASK: 20, Class.SESSION: 15}),
    "sessions-and-a-team": Day(8, 1, {Class.TASK: 50, Class.SESSION: 120}, teams=1),
    "urgent-sessions": Day(6, 4, {Class.TASK: 100, Class.URGENT_SESSION: 25}),
    "dead-zone": _tasks(40, Event(60, Incident.DEAD_NODE, 2, seconds=30), Event(65, Class.BACKLOG, 30)),
}


def _events(pods: int, slots: int, *events: Event) -> Day:
    return Day(pods, slots, {}, events)


def _sweep_on_new_pods(pods: int, slots: int, busy_seconds: int, *events: Event) -> Day:
    """Long tasks fill the pool, and it grows by half. So the faulty Runs of `events` fail only on the new Pods."""
    long_tasks = Event(0, Class.LONG_TASK, pods * slots, lasts=busy_seconds)
    return _events(pods, slots, long_tasks, Event(5, Incident.SCALE_UP, pods // 2), *events)


def _behind_a_function(step_seconds: int, tasks: Event) -> Day:
    """A matrix fills the pool. Then a function arrives, which may not take the slot of a job, and then the tasks."""
    matrix = Event(0, Class.MATRIX, 8, lasts=step_seconds, team="")
    return _events(4, 2, matrix, Event(1, Class.FUNCTION, 2, lasts=60), tasks)


_PULL_REQUESTS_AND_MATRIX: Final = (Event(0, Class.PULL_REQUEST, 4, team=""), Event(1, Class.MATRIX, 40, team=""))

HARD_CASES: Final = {
    "quiet-night": _events(4, 2, Event(0, Class.FAULTY, 24, seconds=3600), Event(3600, Class.LONG_TASK, 8)),
    "slow-failures": _events(3, 4, Event(0, Incident.BROKEN_POD, lasts=240), Event(1, Class.LONG_TASK, 180)),
    "repaired-sweep": _sweep_on_new_pods(4, 4, 900, Event(40, Class.FAULTY, 36), Event(180, Class.TASK, 8, lasts=600)),
    "tasks-amid-a-sweep": _sweep_on_new_pods(
        2, 2, 900, Event(40, Class.FAULTY, 150, seconds=600), Event(100, Class.TASK, 8, seconds=400)
    ),
    "sweep-reaches-all-pods": _sweep_on_new_pods(2, 2, 100, Event(40, Class.FAULTY, 80), Event(700, Class.TASK, 6)),
    "sessions-and-a-stuck-pod": _events(
        4, 2, Event(0, Incident.STUCK_POD), Event(1, Class.SESSION, 30, 3000, lasts=60)
    ),
    "sessions-and-a-cache": _events(
        1,
        2,
        Event(0, Class.CACHED_TASK, 30, seconds=900),
        Event(5, Incident.SCALE_UP, 2),
        Event(45, Class.SESSION, 6, seconds=900, lasts=280),
    ),
    "sessions-beside-long-tasks": Day(
        8, 4, {Class.LONG_TASK: 65}, (Event(0, Class.SESSION, 20, 1800, lasts=60),), 1800
    ),
    "three-broken-pods": _tasks(50, Event(30, Incident.BROKEN_POD, 3), seconds=150),
    "late-functions": _behind_a_function(0, Event(2, Class.BACKLOG, 160, lasts=10)),
    "burst-beside-long-jobs": _behind_a_function(300, Event(2, Class.BACKLOG, 120, lasts=3)),
    "matrix-beside-tasks": _events(
        2, 2, Event(0, Class.MATRIX, 24, team=""), Event(1, Class.STEADY_TASK, 600, lasts=15)
    ),
    "jobs-before-a-matrix": _events(2, 2, *_PULL_REQUESTS_AND_MATRIX),
    "long-tasks-between-steps": _events(2, 2, *_PULL_REQUESTS_AND_MATRIX, Event(2, Class.LONG_TASK, 4, lasts=120)),
    "old-workflow": _events(2, 2, Event(0, Class.CHAINS, 6), Event(100, Class.PULL_REQUEST, 4, seconds=400, team="")),
    "jobs-wait-for-tasks": _events(2, 2, Event(0, Class.FAN_OUT, 4), Event(1, Class.FUNCTION, lasts=60)),
    "eighth-slot": _events(
        4,
        2,
        Event(0, Class.LONG_TASK, lasts=400, team="data"),
        Event(2, Class.MATRIX, 12, lasts=900),
        Event(340, Class.PULL_REQUEST),
    ),
    "deleted-step": Day(
        4, 2, {Class.WORKFLOW: 70}, (Event(90, Incident.DELETED_STEP), Event(120, Incident.DRAIN)), 300
    ),
}
"""Each is built around one rule or one weakness, so the figures over all days leave them out."""

NAMED: Final = _COMMON_CASES | HARD_CASES


# --- the days of seeds ------------------------------------------------------------------------------------------------

_MIXES: Final = (
    {Class.WORKFLOW: 9, Class.URGENT_WORKFLOW: 1},
    {Class.WORKFLOW: 6, Class.TASK: 3, Class.URGENT_TASK: 1},
    {Class.WORKFLOW: 7, Class.SESSION: 3},
    {Class.TASK: 4, Class.LONG_TASK: 3, Class.RETRIED_TASK: 2, Class.URGENT_TASK: 1},
    {Class.TASK: 4, Class.SESSION: 4, Class.FUNCTION: 2},
    {Class.WORKFLOW: 4, Class.TASK: 1, Class.LONG_TASK: 1, Class.RETRIED_TASK: 1, Class.SESSION: 2, Class.FUNCTION: 1},
)
"""What a pool is used for, in tenths of its load."""


def _draw(seed: int) -> Day:
    rng = Random(f"day {seed}")
    pods = round(2 * 20 ** rng.random())  # 2 to 40, and half of the pools have fewer than ten
    slots = rng.choice((1, 2, 2, 2, 4, 4, 8))
    load = rng.randint(40, 90)
    mix = _MIXES[seed % len(_MIXES)]
    loads = {name: load * tenths // 10 for name, tenths in mix.items()}

    events = []
    at = rng.randint(60, 400)
    if Class.WORKFLOW in mix and rng.random() < 0.5:
        events += [Event(at, Class.MATRIX, min(60, 8 + pods * slots)), Event(at + 30, Class.PULL_REQUEST)]
    elif Class.TASK in mix and rng.random() < 0.5:
        events.append(Event(at, Class.BACKLOG, min(200, 6 * pods * slots)))
    if rng.random() < 0.25:
        events.append(Event(0, Class.CACHED_TASK, 20, seconds=900))
    incidents = _draw_incidents(rng, pods, slots, has_builds=Class.WORKFLOW in mix)
    events += rng.sample(incidents, rng.choice((0, 1, 1, 2, 2)), counts=[3, 2, *[1] * (len(incidents) - 2)])
    events = sorted(set(events), key=lambda event: (event.at, event.what))
    return Day(pods, slots, loads, tuple(events), teams=rng.choice((0, 3)), gap=rng.choice((1, 1, 1, 3)))


def _draw_incidents(rng: Random, pods: int, slots: int, *, has_builds: bool) -> list[Event]:
    """Return one of each sort, the commonest two first."""

    def sometime(what: Incident | Class, count: int = 1, seconds: int = 0) -> Event:
        return Event(rng.randint(150, 600), what, count, seconds)

    return [
        sometime(Incident.DRAIN, rng.randint(1, 1 + pods // 8), seconds=rng.choice((0, 0, 120))),
        sometime(Incident.ROLLOUT),
        sometime(Incident.SCALE_UP, rng.randint(1, pods)),
        sometime(Incident.SCALE_DOWN, max(1, pods // 4)),
        sometime(Incident.BROKEN_POD),
        sometime(Incident.BROKEN_BUILDS if has_builds else Incident.BROKEN_POD),
        sometime(Class.FAULTY, min(200, 10 * pods * slots), seconds=rng.choice((0, 240))),
        sometime(Incident.RESTART, seconds=rng.choice((15, 60))),
    ]
