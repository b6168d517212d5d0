"""The churn test beside kube-scheduler, which gets half of the workloads on the same Nodes. It has no faults."""

import asyncio
import json
import subprocess
import time
from collections import Counter
from contextlib import AsyncExitStack, ExitStack, aclosing
from pathlib import Path
from random import Random
from typing import Final

import yaml

from testkit.cluster.api import admin
from testkit.cluster.berth import until
from testkit.cluster.binaries import Binaries
from testkit.cluster.controllers import DEVICES, VOLUMES, controlling
from testkit.cluster.gates import scheduling_flags, workload_flags
from testkit.cluster.kube_scheduler import scheduling
from testkit.cluster.kubelet import fake_kubelet
from testkit.cluster.observer import JSON_STORAGE
from testkit.cluster.processes import Cluster, running
from testkit.cluster.realistic.objects import Objects
from testkit.e2e.process import ANY_PORT, COMMAND
from testkit.programs.ports import free_port
from testkit.soaks.churn import site, workloads
from testkit.soaks.churn.checker.feed import changes
from testkit.soaks.churn.checker.outcomes import BOUND, LOST, OUTRANKED, Outcomes
from testkit.soaks.churn.checker.state import State
from testkit.soaks.churn.client import Client
from testkit.soaks.churn.faults import PATIENCE
from testkit.soaks.churn.replicas import CONFIG, Replica
from testkit.soaks.churn.run import CONTROLLERS, GATES, Report

GUARDS: Final = ("extender", "taint", "none")
_MOST_IN_VAIN: Final = 0.1
_SETTLE_SECONDS: Final = 15
"""Long enough for the last victims to stop, for their preemptors to be bound, and for the Events."""


async def churn_beside(binaries: Binaries, folder: Path, seconds: float, seed: int, guard: str) -> Report:
    """Churn for `seconds` with one of GUARDS. `folder` gets the logs. Call on the main thread."""
    report, began, outcomes = Report(seed), time.monotonic(), Outcomes()
    flags = (*scheduling_flags("PodGroupProtection"), *JSON_STORAGE)
    with ExitStack() as stack:
        cluster = stack.enter_context(running(binaries, folder, folder / "none", flags=flags))
        stack.enter_context(controlling(cluster, *CONTROLLERS, *VOLUMES, *DEVICES, flags=GATES))
        berth_flags = _berth_flags(cluster, guard)
        berth = Replica(berth_flags, folder / "berth.log")
        stack.callback(lambda: report.problems.extend(berth.close()))
        await until(lambda: berth.read() or "serving" in berth.messages, "Berth serves", patience=PATIENCE)
        extenders = _printed_extenders(berth_flags) if guard == "extender" else []
        gates = workload_flags()[1:]
        stack.enter_context(scheduling(binaries.scheduler, cluster, folder, *extenders, flags=gates, profiles=[]))
        state = await _play(cluster, outcomes, seconds, seed)
    report.seconds = time.monotonic() - began
    _evaluate(report, outcomes, state, guard)
    lines = (json.loads(line) for line in berth.process.said if '"preemption ended"' in line)
    report.counts |= Counter(f"logged as {line['result']}: {line['reason']}" for line in lines)
    return report


def _berth_flags(cluster: Cluster, guard: str) -> tuple[str, ...]:
    config = cluster.folder / "berth.yaml"
    config.write_text(yaml.safe_dump(CONFIG | {"preemption": {"enabled": True, "taintNodes": guard == "taint"}}))
    extender = f"127.0.0.1:{free_port()}" if guard == "extender" else "off"
    return (
        *(f"--kubeconfig={cluster.kubeconfig()}", f"--config={config}", f"--extender-listen={extender}"),
        *(f"--listen={ANY_PORT}", "--metrics-listen=off", "--log-format=json", "--leader-elect=off"),
    )


def _printed_extenders(flags: tuple[str, ...]) -> list[dict[str, object]]:
    return yaml.safe_load(subprocess.check_output([COMMAND, "extender-config", *flags]))["extenders"]


async def _play(cluster: Cluster, outcomes: Outcomes, seconds: float, seed: int) -> State:
    state = State()

    async def follow() -> None:
        async with aclosing(changes(cluster.etcd_url)) as feed:
            async for revision, change in feed:
                outcomes.follow(revision, state, change)
                state.apply(change)

    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        objects = Objects(await enter(admin(cluster)))
        kubelet = await enter(fake_kubelet(cluster, stop_seconds=workloads.stop_seconds, exit_of=workloads.exit_of))
        tasks = await enter(asyncio.TaskGroup())
        stack.callback(tasks.create_task(follow()).cancel)
        await objects.discover("scheduling.k8s.io/v1beta1")
        client = Client(objects)
        await site.build(client, kubelet)
        stack.callback(tasks.create_task(site.provision(client, state)).cancel)
        tenants = workloads.Tenants(client, Random(f"workloads {seed}"), workloads.share)
        churning = tasks.create_task(tenants.churn())
        await asyncio.sleep(seconds)
        churning.cancel()
        # Without Pods, no further preemption starts, and no taint may remain.
        await asyncio.sleep(_SETTLE_SECONDS)
        await tenants.leave()
        await asyncio.sleep(_SETTLE_SECONDS / 2)
    return state


def _evaluate(report: Report, outcomes: Outcomes, state: State, guard: str) -> None:
    preemptions, evictions = outcomes.results()
    report.counts |= {f"preemptors {result}": count for result, count in sorted(preemptions.items())}
    report.counts |= {f"evictions for preemptors {result}": count for result, count in sorted(evictions.items())}
    report.counts |= {f"given twice: {what}": count for what, count in outcomes.twice.items()}
    report.counts |= {"preemptors bound": preemptions[BOUND], "evictions in vain": evictions[LOST]}
    # A higher priority may take what was freed, with or without another scheduler. Without a guard, any Pod may.
    ended = preemptions[BOUND] + preemptions[LOST] + preemptions[OUTRANKED]
    if guard != "none" and preemptions[LOST] > _MOST_IN_VAIN * ended:
        report.problems.append(f"more than {_MOST_IN_VAIN:.0%} were in vain")
    if not preemptions[BOUND]:
        report.problems.append("no preemptor was bound")
    if guard != "none" and outcomes.twice["Nodes by a preemption"]:
        report.problems.append("a preemption over-committed a Node")
    report.problems += [f"Berth's taint remains on {node}" for node in sorted(state.guarded_nodes)]
