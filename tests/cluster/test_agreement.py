"""Compares Pod scheduling with the real kube-scheduler on random clusters."""

from pathlib import Path
from random import Random

import pytest

from berth_server.config.loading import load_config
from testkit.cluster import profile_agreement
from testkit.cluster.agreement import Agreement
from testkit.cluster.api import admin
from testkit.cluster.binaries import Binaries
from testkit.cluster.gates import admission_flags
from testkit.cluster.kube_scheduler import extended, scheduling
from testkit.cluster.processes import running
from testkit.programs.needs import skip
from testkit.property.scheduler_configs import random_profile
from testkit.seeds import base_seed

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.timeout(900)]

WORLDS = 300
PROFILES, WORLDS_OF_PROFILES = 100, 60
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


async def test_agrees_under_the_same_configuration_file(
    binaries: Binaries, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Under random profiles, the feasible Nodes and every plugin's weighted score are those of kube-scheduler."""
    if binaries.scheduler is None:
        skip("there is no kube-scheduler beside the API server: unset KUBEBUILDER_ASSETS and run make apiserver")
    rng = Random(base_seed())
    profiles = [random_profile(rng, f"profile-{number}") for number in range(PROFILES)]
    for profile in profiles:
        profile["plugins"]["postFilter"] = {"disabled": [{"name": "*"}]}
    different: list[str] = []
    with (
        running(binaries, tmp_path, tmp_path / "none", flags=FLAGS) as cluster,
        scheduling(binaries.scheduler, cluster, tmp_path, flags=profile_agreement.FLAGS, profiles=profiles),
    ):
        config = load_config(None, tmp_path / "kube-scheduler.yaml")
        async with admin(cluster) as api:
            agreement = profile_agreement.ProfileAgreement(api, config, tmp_path / "kube-scheduler.log")
            await agreement.begin()
            for number in range(WORLDS_OF_PROFILES):
                different += await agreement.check(base_seed() + number, shapes=10)
    with capsys.disabled():
        print(f"\n{PROFILES} profiles on {WORLDS_OF_PROFILES} worlds: {dict(agreement.judged)}")
    assert not different, "\n".join(different)
    assert agreement.judged["scored"] > WORLDS_OF_PROFILES
