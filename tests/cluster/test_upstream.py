"""Kubernetes' own [sig-scheduling] specs pass with Berth as the only scheduler.

Most specs need all Nodes for themselves and mostly wait. So they run in batches, each on its own cluster.
"""

from typing import NamedTuple

import pytest

from testkit.cluster import upstream
from testkit.cluster.binaries import RELEASE
from testkit.programs.needs import skip

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(upstream.SUITE_SECONDS + 180)]


class Batch(NamedTuple):
    """`size` specs: those whose names match `focus` but not `without`."""

    size: int
    focus: str
    without: str = ""

    @property
    def selection(self):
        return [f"--ginkgo.focus={self.focus}", *([f"--ginkgo.skip={self.without}"] if self.without else [])]


# It waits five minutes to see that a Pod stays Pending.
HOST_PORT_CONFLICT = "exists conflict between pods with same hostPort"
BATCHES = [
    pytest.param(Batch(13, "SchedulerPredicates", without=HOST_PORT_CONFLICT), id="filters"),
    pytest.param(Batch(7, "SchedulerPreemption"), id="preemption"),
    pytest.param(Batch(7, "SchedulerPriorities|Multi-AZ|LimitRange"), id="scores"),
    pytest.param(Batch(22, r"FeatureGate:(GenericWorkload|CompositePodGroup|TopologyAware)"), id="groups"),
    pytest.param(Batch(1, HOST_PORT_CONFLICT), id="host port conflict", marks=pytest.mark.long_wait),
]


@pytest.fixture(autouse=True)
def built_suite():
    if not upstream.program().is_file():
        skip(upstream.MISSING)


@pytest.fixture
def cluster(bare_cluster_of):
    return bare_cluster_of(RELEASE, flags=upstream.APISERVER_FLAGS)


@pytest.mark.parametrize("batch", BATCHES)
async def test_the_specs_pass(cluster, chart, batch):
    """A spec that skips itself counts as failed."""
    async with upstream.scheduled_by_berth(cluster, chart):
        specs = await upstream.run_specs(cluster, *batch.selection)
        failures = [f"{spec.name}\n    {spec.failure}" for spec in specs if spec.failure]
        if failures:
            pytest.fail("\n".join([*failures, f"The logs are in {cluster.folder}"]), pytrace=False)
    assert len(specs) == batch.size


async def test_each_spec_is_in_one_batch(tmp_path):
    """A spec that a new release of Kubernetes adds is not left out."""
    batched = []
    for param in BATCHES:
        (batch,) = param.values
        batched += await upstream.list_specs(tmp_path, *batch.selection)
    # Without a focus, the suite leaves out the specs that need a feature gate.
    assert sorted(batched) == sorted(await upstream.list_specs(tmp_path, "--ginkgo.focus=."))


async def test_a_spec_fails_without_a_filter(cluster, chart):
    """Without NodeResourcesFit, a gang that fits no domain is bound. Most other specs would need minutes to fail."""
    profile = {"name": "default", "plugins": {"NodeResourcesFit": {"enabled": False}}}
    async with upstream.scheduled_by_berth(cluster, chart, {"profiles": [profile]}):
        (spec,) = await upstream.run_specs(cluster, "--ginkgo.focus=keep a gang pending rather than split it")
    assert "PodGroupInitiallyScheduled is True" in spec.failure
