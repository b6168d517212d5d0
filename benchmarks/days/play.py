"""Plays one day, a virtual second at a time."""

import asyncio
from contextlib import nullcontext
from typing import Final, NamedTuple

from benchmarks.days.days import Day, Incident, day_named
from benchmarks.days.outcomes import Outcome, outcome_of
from benchmarks.days.pool import Pool, Removal
from benchmarks.days.rules import RULES
from benchmarks.days.story import Story
from benchmarks.days.users import Users
from benchmarks.days.work import TEAM_LABEL, URGENT, draw_work
from berth_server.config.file import Config
from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from testkit.fakes.clock import VirtualLoop
from testkit.kruntimes.scheduler import Scheduler
from testkit.kruntimes.virtual import VirtualCluster, virtual_cluster
from testkit.kruntimes.virtual_guard import VirtualGuard
from testkit.queueing.shares import priority_class

_CONFIG: Final = Config(share_by=TEAM_LABEL)
"""As in examples/helm/kruntimes.yaml."""
_KINDS: Final = Kinds([run_kind(share_by=TEAM_LABEL)])
_HUNG_AFTER_SECONDS: Final = 1000
"""The day ends once no Run has started for this long. That is longer than any Run."""
_LONGEST_REMOVAL_SECONDS: Final = 4000
"""It goes on for this long while Pods are leaving, because the guard waits up to an hour."""
_AFTERMATH_SECONDS: Final = 60
"""It also goes on after the last Pod has left, because kruntimes needs a while to notice what was lost with it."""


class Play(NamedTuple):
    """`uids` seeds the UIDs, which decide where kruntimes binds a workspace."""

    day: str
    uids: int = 0
    has_berth: bool = True
    """Without Berth, kruntimes' scheduler places the Runs, and there is no guard."""
    without: str = ""
    """The name of a rule that is switched off."""


def play(what: Play) -> tuple[Outcome, str]:
    """Return the day's outcome and its story."""
    switch = RULES[what.without].switched_off() if what.without else nullcontext()
    with switch, asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(_play(what))


async def _play(what: Play) -> tuple[Outcome, str]:
    day = day_named(what.day)
    work = draw_work(what.day, day)
    async with virtual_cluster(config=_CONFIG, kinds=_KINDS, seed=what.uids) as cluster:
        kruntimes = cluster.kruntimes
        kruntimes.workflows.gap = day.gap
        cluster.berth.put(priority_class(URGENT, 1000))
        if not what.has_berth:
            await cluster.stop_berth()
            kruntimes.others.append(Scheduler(kruntimes.cache))
        guard = VirtualGuard(cluster) if what.has_berth and day.has_guard else None
        pool = Pool(cluster, day, guard, what.day)
        users = Users(kruntimes, work)
        story = Story(kruntimes, pool)

        now = 0
        while _goes_on(cluster, users, pool, now):
            for event in day.events:
                if event.at == now:
                    await pool.begin(event)
            if what.has_berth:
                await _restart_if_due(cluster, day, now)
            await pool.step(now)
            await users.step(now)
            await cluster.run_for(1)
            now += 1
            story.step(now)
    return outcome_of(what.day, work, pool), story.tell(work)


def _goes_on(cluster: VirtualCluster, users: Users, pool: Pool, now: int) -> bool:
    starts = cluster.kruntimes.journal.starts
    idle_seconds = cluster.api.now() - starts[-1].at if starts else now
    is_removing = any(_is_under_way(removal, now) for removal in pool.removals)
    if is_removing:
        return idle_seconds < _LONGEST_REMOVAL_SECONDS
    return bool(users.coming) or (users.are_waiting and idle_seconds < _HUNG_AFTER_SECONDS)


def _is_under_way(removal: Removal, now: int) -> bool:
    if removal.began_at is None or removal.seconds is None:
        return True
    return now < removal.began_at + removal.seconds + _AFTERMATH_SECONDS


async def _restart_if_due(cluster: VirtualCluster, day: Day, now: int) -> None:
    for event in day.events:
        if event.what is Incident.RESTART and now == event.at:
            await cluster.stop_berth()
        elif event.what is Incident.RESTART and now == event.at + event.seconds:
            await cluster.restart_berth(_CONFIG, kinds=_KINDS)
