"""Plays a stream of CI Workflows through the real service and driver, one virtual second at a time.

A Workflow is one job, then two to five at once, then one. A job has two to five steps of about 25 s, each of which
needs the file of the step before it. The wait of a Workflow is its duration less that of its longest path.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from statistics import fmean
from typing import Final, NamedTuple

from benchmarks.operations.pool import Pool
from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from testkit.kruntimes import manifests
from testkit.kruntimes.controller import JSON
from testkit.kruntimes.played import Kruntimes
from testkit.kruntimes.virtual import virtual_cluster
from testkit.kruntimes.virtual_guard import VirtualGuard

_LONGEST_STEP_SECONDS: Final = 280
_SESSION_SECONDS: Final = 600
_SESSION_PERIOD_SECONDS: Final = 300
_IDLE_SECONDS: Final = 120
"""After the last arrival, the Workflows that are left count as hung once no Run has executed for this long."""


class Setup(NamedTuple):
    """Without `moves`, each workspace stays where the hash has put it, and there is no guard, as without Berth."""

    pods: int
    slots: int
    load_percent: int
    workflows: int
    seed: int
    moves: bool


class Scenario(NamedTuple):
    """`act` is called once, after a third of the arrivals."""

    title: str
    act: Callable[[Pool, Setup], None] = lambda *_: None
    initial_share: float = 1.0
    """The part of the Pods with which the pool starts."""
    has_sessions: bool = False


SCENARIOS: Final = {
    "plain": Scenario("nothing"),
    "sessions": Scenario("a session of ten minutes begins every five", has_sessions=True),
    "scale-up": Scenario("the pool is doubled", lambda pool, setup: pool.scale_to(setup.pods), initial_share=0.5),
    "rollout": Scenario("a rollout", lambda pool, _: pool.roll_out()),
    "broken": Scenario("one Pod fails every Run", lambda pool, _: pool.break_a_pod()),
}


@dataclass
class Workflow:
    """`stages` has the seconds of each step of each job. The jobs of a stage need all those of the stage before."""

    name: str
    stages: list[list[list[int]]]
    arrives_at: int = 0
    phase: str = "Running"
    waited: int = 0
    missed_files: int = 0

    def as_manifest(self) -> JSON:
        """Return its WorkflowRun."""
        jobs: dict[str, JSON] = {}
        needs: list[str] = []
        for stage in self.stages:
            names = [f"j{len(jobs) + number}" for number in range(len(stage))]
            jobs |= {name: manifests.job(*steps, needs=needs) for name, steps in zip(names, stage, strict=True)}
            needs = names
        return manifests.workflow_run(self.name, **jobs)


async def play(scenario: Scenario, setup: Setup) -> list[Workflow]:
    """Return every Workflow with its result."""
    workflows = _draw_workflows(scenario, setup)
    last_arrival = workflows[-1].arrives_at
    coming = deque(workflows)
    running: list[Workflow] = []
    kinds = Kinds([run_kind(moves_workspaces=setup.moves)])
    async with virtual_cluster(seed=setup.seed, kinds=kinds) as cluster:
        kruntimes = cluster.kruntimes
        replicas = round(setup.pods * scenario.initial_share)
        guard = VirtualGuard(cluster) if setup.moves else None
        pool = Pool(cluster, replicas, setup.slots, Random(f"pool {setup.seed}"), shows_cordons=True, guard=guard)
        now = last_busy = 0
        while coming or (running and now < last_busy + _IDLE_SECONDS):
            if now == last_arrival // 3:
                scenario.act(pool, setup)
            await pool.step(now)
            if scenario.has_sessions and coming and now % _SESSION_PERIOD_SECONDS == 0:
                await kruntimes.create(manifests.session(f"session-{now}", lease_seconds=_SESSION_SECONDS))
            while coming and coming[0].arrives_at <= now:
                running.append(coming.popleft())
                await kruntimes.create(running[-1].as_manifest())

            await cluster.run_for(1)
            now += 1
            running = [workflow for workflow in running if not _has_ended(workflow, kruntimes, now)]
            if coming or kruntimes.executing():
                last_busy = now
    return workflows


def _has_ended(workflow: Workflow, kruntimes: Kruntimes, now: int) -> bool:
    """Record the result, if there is one."""
    workflow.phase = kruntimes.status(workflow.name, "WorkflowRun")["phase"]
    if workflow.phase == "Running":
        return False
    longest_path = sum(max(map(sum, stage)) for stage in workflow.stages)
    workflow.waited = now - workflow.arrives_at - longest_path
    workflow.missed_files = sum(run.startswith(f"{workflow.name}-") for run in kruntimes.journal.missed_files)
    return True


def _draw_workflows(scenario: Scenario, setup: Setup) -> list[Workflow]:
    """Return Poisson arrivals of Workflows whose steps have log-normal durations."""
    rng = Random(setup.seed)

    def draw_job() -> list[int]:
        drawn = (rng.lognormvariate(2.6, 1.1) for _ in range(rng.randint(2, 5)))
        return [1 + round(min(seconds, _LONGEST_STEP_SECONDS)) for seconds in drawn]

    workflows = [
        Workflow(f"ci{number}", [[draw_job() for _ in range(jobs)] for jobs in (1, rng.randint(2, 5), 1)])
        for number in range(setup.workflows)
    ]
    work = fmean(sum(sum(job) for stage in workflow.stages for job in stage) for workflow in workflows)
    pods_of_sessions = _SESSION_SECONDS // _SESSION_PERIOD_SECONDS if scenario.has_sessions else 0
    slots = max(setup.pods - pods_of_sessions, 1) * setup.slots
    arrival = 0.0
    for workflow in workflows:
        arrival += rng.expovariate(setup.load_percent / 100 * slots / work)
        workflow.arrives_at = int(arrival)
    return workflows
