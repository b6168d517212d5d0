"""Compares the scheduling of Pod groups with the real kube-scheduler 1.38 on random clusters.

The default is a fixed set of 150. BERTH_GROUP_WORLDS sets a number of new ones to generate from BERTH_SEED.
"""

import asyncio
import os
import time
from collections import Counter, defaultdict
from collections.abc import Mapping
from pathlib import Path

import pytest

from berth_server.groups.algorithm import evaluation
from testkit.cluster.api import JSON, Api, admin
from testkit.cluster.binaries import Binaries
from testkit.cluster.gates import scheduling_flags, workload_flags
from testkit.cluster.group_agreement import DIFFERENT, UNDECIDED, Comparison, Result, result_of, served
from testkit.cluster.group_worlds import WORLD, World
from testkit.cluster.kruntimes import in_parallel
from testkit.cluster.kube_scheduler import scheduling
from testkit.cluster.processes import running
from testkit.programs.needs import skip
from testkit.property.group_worlds import no_search
from testkit.seeds import base_seed

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.timeout(900)]

WORLDS = int(os.environ.get("BERTH_GROUP_WORLDS", "150"))
A_CLUSTER = 150
"""The number of worlds that share one API server."""
PATIENCE = 60.0
"""Seconds without a change after which a difference is final. It exceeds any backoff of kube-scheduler here."""
GROUPS = "scheduling.k8s.io/v1beta1"
VERSIONS = {"Node": "v1", "Pod": "v1", "PodGroup": GROUPS, "CompositePodGroup": GROUPS}


@pytest.mark.parametrize("first", range(0, WORLDS, A_CLUSTER))
async def test_groups_agree_with_kube_scheduler(
    first: int, binaries: Binaries, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every PodGroup has the same number of members on every Node, and every group the same status and reason."""
    if binaries.scheduler is None:
        skip("there is no kube-scheduler beside the API server: unset KUBEBUILDER_ASSETS and run make apiserver")
    # The search places groups that kube-scheduler refuses, and has its own test against brute force.
    monkeypatch.setattr(evaluation, "search_for", no_search)
    _, gates = workload_flags()
    seed = base_seed() if "BERTH_GROUP_WORLDS" in os.environ else 1000
    worlds = [World(seed + number) for number in range(first, min(first + A_CLUSTER, WORLDS))]
    with running(binaries, tmp_path, tmp_path / "none", flags=scheduling_flags()) as cluster:
        async with admin(cluster) as api:
            await in_parallel(_create(api, world) for world in worlds)
            before = await _objects(api)
            # kube-scheduler starts last, so its first cycle sees all objects. It scores every Node and domain.
            exact = (f"{gates},OpportunisticBatching=false",)
            with scheduling(binaries.scheduler, cluster, tmp_path, flags=exact, percentageOfPlacementsToScore=100):
                ours = {name: Comparison(objects, await served(objects)) for name, objects in before.items()}
                theirs, verdicts = await _settled(api, ours)
    counts = Counter(verdicts.values())
    roots = Counter(result.conditions.get("g", "held") for result in theirs.values())
    with capsys.disabled():
        print(f"\n{len(worlds)} worlds of groups: {dict(counts)}; roots: {dict(roots)}")
    different = [name for name, verdict in verdicts.items() if verdict == DIFFERENT]
    assert not different, "\n".join(f"{name}:\n  its {theirs[name]}\n  our {ours[name].ours}" for name in different)
    assert counts[UNDECIDED] <= 1 + len(worlds) // 20


async def _settled(api: Api, ours: Mapping[str, Comparison]) -> tuple[dict[str, Result], dict[str, str]]:
    """Return kube-scheduler's results and verdicts once they are stable and agree, or are stable for PATIENCE."""
    last: dict[str, Result] = {}
    changed = time.monotonic()
    while True:
        await asyncio.sleep(2)
        theirs = {name: result_of(objects) for name, objects in (await _objects(api)).items()}
        if theirs != last:
            last, changed = theirs, time.monotonic()
            continue
        is_late = time.monotonic() > changed + PATIENCE
        if is_late or any(result.conditions for result in theirs.values()):
            verdicts = {name: await ours[name].verdict(result) for name, result in theirs.items()}
            if is_late or DIFFERENT not in verdicts.values():
                return theirs, verdicts


async def _create(api: Api, world: World) -> None:
    await api.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": world.name}})
    for each in (*world.nodes, *world.groups, *world.pods):
        await api.send("POST", _path(each["kind"], each["metadata"].get("namespace", "")), each)


async def _objects(api: Api) -> dict[str, list[JSON]]:
    """Return all objects by world."""
    found = defaultdict(list)
    for kind, version in VERSIONS.items():
        for each in (await api.send("GET", _path(kind)))["items"]:
            metadata = each["metadata"]
            metadata.pop("managedFields", None)
            found[metadata.get("namespace") or metadata["labels"][WORLD]].append(
                each | {"kind": kind, "apiVersion": version}
            )
    return found


def _path(kind: str, namespace: str = "") -> str:
    root = "/api/v1" if VERSIONS[kind] == "v1" else f"/apis/{GROUPS}"
    return f"{root}{f'/namespaces/{namespace}' if namespace else ''}/{kind.lower()}s"
