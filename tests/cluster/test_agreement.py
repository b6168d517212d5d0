"""Kind Pod against the real kube-scheduler, on random worlds."""

import pytest

from tests.cluster.agreement import Agreement
from tests.cluster.api import admin
from tests.cluster.binaries import Binaries
from tests.cluster.kube_scheduler import extended
from tests.cluster.processes import running
from tests.conftest import base_seed
from tests.needs import skip

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.timeout(900)]

WORLDS = 300
# Pods and Nodes come as the generator makes them: nothing taints, defaults or protects them.
FLAGS = ("--disable-admission-plugins=TaintNodesByCondition,RuntimeClass,StorageObjectInUseProtection,Priority",)


async def test_agrees_with_kube_scheduler(
    binaries: Binaries, tmp_path_factory: pytest.TempPathFactory, capsys: pytest.CaptureFixture[str]
) -> None:
    """Feasible Nodes, counts by reason and choice; the oracle agrees, too."""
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
