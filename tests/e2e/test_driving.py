"""Driver processes are killed at random points, and others take over. The history of writes breaks no rule.

`BERTH_KILLS` sets how many are killed; `make soak NAME=drivers` kills a hundred.
"""

import json
import os
import random
import signal
import sys
from collections import defaultdict
from contextlib import ExitStack
from dataclasses import dataclass

import pytest

import berth
from berth_server.driver.loop import BATCH, MAX_BINDS
from testkit.builders import avoids, joins, runtime_pod, term
from testkit.e2e.process import ANY_PORT, process
from testkit.queueing.shares import priority_class, team_run
from testkit.seeds import base_seed

KILLS = int(os.environ.get("BERTH_KILLS", "10"))
MOST_CALLS = 24
RUNS_A_KILL = MOST_CALLS + MAX_BINDS + BATCH
"""The most Runs that a driver can place before it is killed, so every driver finds work."""
PODS = ("p0", "p1", "p2")
SLOTS = 4
RUNS_A_PRIORITY = 9
"""A pool has two priorities of its own, and too few slots for both. So wherever a driver dies, the order matters."""
DEATHS = (("plan", False), ("bind", False), ("reserve", True), ("bind", True))
"""The verb after which a driver dies, and whether it makes the four calls."""


@dataclass(frozen=True)
class Run:
    name: str
    pool: str
    priority: int
    label: str
    requires: str = ""
    avoids: str = ""

    def fits_beside(self, others):
        labels = {other.label for other in others}
        has_target = not self.requires or self.requires in labels
        is_repelled = self.avoids in labels or any(other.avoids == self.label for other in others)
        return len(others) < SLOTS and has_target and not is_repelled

    def manifest(self, age):
        rules = {}
        if self.requires:
            rules["affinity"] = joins(term(team=self.requires))
        if self.avoids:
            rules["affinity"] = avoids(term(team=self.avoids))
        return team_run(self.name, self.label, f"class-{self.priority}", age=age, namespace=self.pool, **rules)


def random_runs(rng, pool, priority):
    """Return Runs, oldest first: plain ones, some that require an older one, and some that avoid each other."""
    runs = []
    for number in range(RUNS_A_PRIORITY):
        name = f"r{priority}-{number}"
        shapes = [{"label": name}, {"label": name}, {"label": "apart", "avoids": "apart"}]
        plain = [run.label for run in runs if not run.avoids]
        if plain:
            shapes += [{"label": name, "requires": rng.choice(plain)}] * 2
        runs.append(Run(name, pool, priority, **rng.choice(shapes)))
    return runs


def write_world(rng, path):
    """Write the cluster, and return its Runs by name."""
    objects = []
    runs = {}
    for number in range(KILLS * RUNS_A_KILL // (len(PODS) * SLOTS)):
        pool = f"pool-{number}"
        objects += [runtime_pod(name, namespace=pool, capacity={"runs": SLOTS}) for name in PODS]
        for priority in (2 * number + 1, 2 * number + 2):
            objects.append(priority_class(f"class-{priority}", priority))
            for position, run in enumerate(random_runs(rng, pool, priority)):
                objects.append(run.manifest(age=60 - position))
                runs[run.name] = run
    for each in objects:
        metadata = each["metadata"]
        metadata["uid"] = f"{metadata.get('namespace', 'cluster')}-{metadata['name']}"
    path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    return runs


def faults_of(history, runs):
    """Replay the writes, and return each break of a rule."""
    faults = []
    waiting = dict(runs)
    on_pod = defaultdict(list)
    for name, pod in history:
        run = runs[name]
        if waiting.pop(name, None) is None:
            faults.append(f"{name} is assigned twice")
        if not run.fits_beside(on_pod[run.pool, pod]):
            faults.append(f"{run} does not fit beside {on_pod[run.pool, pod]}")
        on_pod[run.pool, pod].append(run)
    # No Run ends. So a Run that fits without the lower priorities was passed, or a reservation has leaked.
    for run in waiting.values():
        before = {pod: [other for other in on_pod[run.pool, pod] if other.priority >= run.priority] for pod in PODS}
        faults += [f"{run} waits, although it had a place on {pod}" for pod in PODS if run.fits_beside(before[pod])]
    return faults


def start_driver(stack, address, *, four_calls, dies_after=()):
    """Start a driver. `dies_after`: a verb, and how many of its calls are answered before the SIGKILL."""
    wrapper = [sys.executable, "-m", "testkit.e2e.doomed_driver", *map(str, dies_after)] if dies_after else []
    flags = ["--target", address, "--log-format", "json", *(["--four-calls"] if four_calls else [])]
    return stack.enter_context(process(*flags, verb="drive", wrapper=wrapper))


async def until_only_unschedulable_runs_wait(address):
    async with berth.Client(address) as client:
        async for stats in client.watch_queue_stats(interval=0.1):
            if sum(stats.items.values()) == stats.items["unschedulable"]:
                return


@pytest.mark.timeout(120 + 10 * KILLS)
@pytest.mark.slow
async def test_killed_drivers(tmp_path):
    """Pairs of concurrent drivers are killed. Capacity, one assignment, affinity and the order of priority hold."""
    rng = random.Random(base_seed())
    cluster = tmp_path / "cluster.json"
    history = tmp_path / "history"
    runs = write_world(rng, cluster)
    with ExitStack() as stack:
        flags = ("--cluster", str(cluster), "--listen", ANY_PORT, "--metrics-listen", "off", "--driver", "off")
        recorder = [sys.executable, "-m", "testkit.e2e.recording_server", str(history)]
        address = stack.enter_context(process(*flags, wrapper=recorder)).until_serving()
        for _ in range(KILLS // 2):
            doomed = [
                start_driver(stack, address, four_calls=four_calls, dies_after=(verb, rng.randint(1, MOST_CALLS)))
                for verb, four_calls in rng.sample(DEATHS, 2)
            ]
            assert [driver.exit_code() for driver in doomed] == [-signal.SIGKILL] * 2
        written_by_the_killed = history.read_text()
        survivor = start_driver(stack, address, four_calls=rng.random() < 0.5)
        await until_only_unschedulable_runs_wait(address)
        survivor.signal(signal.SIGTERM)
        assert survivor.exit_code() == 0
    assert written_by_the_killed != history.read_text()
    faults = faults_of(map(str.split, history.read_text().splitlines()), runs)
    assert not faults, "\n".join(faults)
