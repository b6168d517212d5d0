"""Compares Pod scheduling with the real kube-scheduler on random clusters."""

import pytest

from testkit.cluster.agreement import Agreement
from testkit.cluster.api import admin
from testkit.cluster.binaries import Binaries
from testkit.cluster.gates import admission_flags
from testkit.cluster.kube_scheduler import extended
from testkit.cluster.processes import running
from testkit.needs import skip
from tests.conftest import base_seed

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.timeout(900)]

WORLDS = 300
# Keep the generated Pods and Nodes unchanged: no admission plugin adds taints, defaults or finalizers.
FLAGS = admission_flags("RuntimeClass", "StorageObjectInUseProtection", "Priority")


async def test_agrees_with_kube_scheduler(
    binaries: Binaries, tmp_path_factory: pytest.TempPathFactory, capsys: pytest.CaptureFixture[str]
) -> None:
    """Berth, the oracle and kube-scheduler agree on the feasible Nodes, the counts by reason and the chosen Node."""
    if binaries.scheduler is None:
        skip("there is no kube-scheduler beside the API server: unset KUBEBUILDER_ASSETS and run make apiserver")
    folder = tmp_path_factory.mktemp("agreement")
    different: list[str] = []
    with running(binaries, folder, folder / "none", flags=FLAGS) as cluster:
        async with admin(cluster) as api, extended(binaries.scheduler, cluster, folder) as extender:
            agreement = Agreement(api, extender)
            await agreement.begin()
            for number in range(WORLDS):
                different += await agreement.check(base_seed() + number)
    with capsys.disabled():
        print(f"\n{WORLDS} worlds: {dict(agreement.judged)}")
    assert not different, "\n".join(different)
