"""Records work under the played kruntimes, with its own scheduler or with Berth, and sums up the waits."""

import asyncio
import json
import math
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from random import Random
from typing import Final

from berth_server.config.file import Config
from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from testkit.history.objects import JOB, PRIORITY, TEAM, UID, at, save
from testkit.kruntimes import manifests
from testkit.kruntimes.controller import JSON, seconds_at
from testkit.kruntimes.scheduler import Scheduler
from testkit.kruntimes.virtual import virtual_cluster
from testkit.paths import ROOT
from testkit.queueing.shares import priority_class

EXAMPLE: Final = ROOT / "examples" / "history.json"
Work = list[tuple[int, JSON]]
"""What users create, and in which second."""
_TEAMS: Final = ("web", "web", "payments", "search")
_LONGEST: Final = 36_000


def builds(draw: Random, span: int, gap: float, shards: int = 0) -> Work:
    """Return pull requests of three teams, some of them urgent, and after a third of the time a matrix of `shards`."""
    work = [(0, manifests.workflow("deploy", image=manifests.job(20), rollout=manifests.job(10, needs=["image"])))]
    for number, second in enumerate(_arrivals(draw, span, gap), 1):
        tests = {f"test-{n}": manifests.job(4, _seconds(draw, 70), needs=["build"]) for n in range(draw.randint(2, 3))}
        jobs = {"build": manifests.job(4, _seconds(draw, 50)), **tests}
        if draw.random() < 0.3:
            jobs["deploy"] = manifests.call("deploy", needs=list(tests))
        labels = {TEAM: draw.choice(_TEAMS)} | ({PRIORITY: "urgent"} if draw.random() < 0.1 else {})
        work.append((second, manifests.labelled(manifests.workflow_run(f"pr-{number}", **jobs), labels)))
    if shards:
        matrix = {f"shard-{n}": manifests.job(4, _seconds(draw, 100), _seconds(draw, 80)) for n in range(shards)}
        work.append((span // 3, manifests.labelled(manifests.workflow_run("regression", **matrix), {TEAM: "qa"})))
    return work


def tasks(draw: Random, span: int, gap: float) -> Work:
    runs = ((second, f"sleep {_seconds(draw, 40)}") for second in _arrivals(draw, span, gap))
    return [(second, manifests.task(f"task-{number}", script)) for number, (second, script) in enumerate(runs)]


def sessions(draw: Random, span: int, gap: float) -> Work:
    runs = ((second, _seconds(draw, 200)) for second in _arrivals(draw, span, gap))
    return [(second, manifests.session(f"session-{n}", lease_seconds=lease)) for n, (second, lease) in enumerate(runs)]


def _arrivals(draw: Random, span: int, mean_gap: float) -> Iterator[int]:
    second = 0.0
    while (second := second + draw.expovariate(1 / mean_gap)) < span:
        yield int(second)


def _seconds(draw: Random, mean: float) -> int:
    return math.ceil(mean * draw.uniform(0.4, 1.6))


async def record(work: Work, pods: int, *, by_berth: bool) -> list[JSON]:
    """Return the export after all work has ended, on Pods of two slots."""
    coming = sorted(work, key=lambda each: each[0], reverse=True)
    async with virtual_cluster(pods, config=Config(share_by=TEAM), kinds=Kinds([run_kind(share_by=TEAM)])) as cluster:
        urgent = priority_class("urgent", 1000)
        cluster.berth.put(urgent)
        kruntimes = cluster.kruntimes
        if not by_berth:
            await cluster.stop_berth()
            kruntimes.others.append(Scheduler(kruntimes.cache))
        for second in range(_LONGEST):
            while coming and coming[-1][0] <= second:
                await kruntimes.create(coming.pop()[1])
            await cluster.run_for(1)
            if not (coming or kruntimes.unfinished() or kruntimes.unfinished("WorkflowRun")):
                break
        objects = [each for kind in ("Run", "WorkflowRun", "Pod") for each in kruntimes.cache.all(kind).values()]
        return [{"apiVersion": "v1"} | each for each in objects] + [urgent | {"apiVersion": "scheduling.k8s.io/v1"}]


def share_in_time(objects: Sequence[JSON], within: float = 60) -> float:
    """Work out the share of the jobs whose Runs have together waited at most so long."""
    waits: Counter[object] = Counter()
    for run in (each for each in objects if each["kind"] == "Run"):
        metadata = run["metadata"]
        labels = metadata.get("labels") or {}
        job = labels.get(UID), labels.get(JOB, metadata["name"])
        waits[job] += seconds_at(run["status"]["startTime"]) - seconds_at(metadata["creationTimestamp"])
    return sum(wait <= within for wait in waits.values()) / len(waits)


def _write_example() -> None:
    """Record 45 minutes of a morning under kruntimes' scheduler, and drop what `berth history` does not read."""
    objects = asyncio.run(record(builds(Random(3), span=2700, gap=75, shards=20), pods=6, by_berth=False))
    for each in objects:
        each.get("spec", {}).pop("source" if each["kind"] == "Run" else "jobs", None)
        if each["kind"] == "Run":
            each["status"].pop("conditions")
    text = json.dumps(objects).replace('"ns"', '"build"').replace('"py"', '"ci"')
    text = re.sub(r'"p(\d)"', r'"ci-\1"', text)
    text = re.sub(r"20\d\d-[\d-]+T[\d:]+Z", lambda time: at(seconds_at(time[0]) - seconds_at(at(0)) + _MORNING), text)
    save(EXAMPLE, json.loads(text))


_MORNING: Final = 12 * 86400 + 9 * 3600

if __name__ == "__main__":
    _write_example()
