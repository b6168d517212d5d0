"""Compares Berth with kube-scheduler on Pods that the real controllers and admission plugins produce."""

import os

import pytest

from testkit.cluster.api import admin
from testkit.cluster.binaries import Binaries
from testkit.cluster.controllers import DEVICES, VOLUMES, WORKLOADS, controlling
from testkit.cluster.gates import admission_flags
from testkit.cluster.kube_scheduler import extended
from testkit.cluster.processes import running
from testkit.cluster.realistic.comparison import Comparison
from testkit.cluster.realistic.objects import Objects
from testkit.programs.needs import skip
from testkit.seeds import base_seed

WORLDS = int(os.environ.get("BERTH_REALISTIC_WORLDS") or 30)

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.timeout(300 + 20 * WORLDS)]


async def test_agrees_on_realistic_worlds(
    binaries: Binaries, tmp_path_factory: pytest.TempPathFactory, capsys: pytest.CaptureFixture[str]
) -> None:
    """The feasible Nodes are equal and kube-scheduler's choice is among the best."""
    if binaries.scheduler is None:
        skip("there is no kube-scheduler beside the API server: unset KUBEBUILDER_ASSETS and run make apiserver")
    folder = tmp_path_factory.mktemp("realistic")
    different: list[str] = []
    with running(binaries, folder, folder / "none", flags=admission_flags()) as cluster:
        async with admin(cluster) as api, extended(binaries.scheduler, cluster, folder) as extender:
            with controlling(cluster, *WORKLOADS, *VOLUMES, *DEVICES):
                objects = Objects(api)
                await objects.begin()
                comparison = Comparison(objects, extender)
                for number in range(WORLDS):
                    different += await comparison.check(base_seed() + number)
    with capsys.disabled():
        print(f"\n{WORLDS} worlds: {dict(comparison.seen)}\ncaveats: {dict(comparison.caveats)}")
        print(f"differences that a second run did not confirm: {comparison.unconfirmed}")
    assert not different, "\n".join(different)
    assert comparison.seen["bound"]
    assert comparison.seen["compared"] > (comparison.seen["bound"] + comparison.seen["unschedulable"]) / 2
