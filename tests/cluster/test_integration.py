"""A sample of Kubernetes' integration tests passes with Berth as the scheduler. `make test-integration` runs them all.

The sample has one case for each way in which the harness starts Berth or answers for the Go scheduler. With the build
of the tests it must stay under five minutes.
"""

import pytest

from testkit.cluster.integration.expectations import load
from testkit.cluster.integration.program import MISSING, Program
from testkit.cluster.integration.report import Report
from testkit.cluster.integration.results import FAIL, PASS
from testkit.cluster.integration.runner import Runner, select
from testkit.programs.needs import skip

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize(
    ("only", "control", "want_outcomes"),
    [
        pytest.param("TestHierarchyValidation/depth_5", False, [PASS], id="steps of groups"),
        pytest.param("TestTopologyAwareSchedulingNominatedNode/prefers", False, [PASS], id="nominations"),
        pytest.param("TestPodGroupInterleaving/^gang_is_scheduled_before_newer", False, [PASS], id="single cycles"),
        pytest.param("TestInterPodAffinityPreemption/not_performed", False, [PASS], id="the queue after a cycle"),
        pytest.param("TestCompositePodGroupPreemption$/Tie-Breaking:_PodGroup_chosen", False, [PASS], id="victims"),
        pytest.param("TestDeferredResizePodPreemption/^preempt_(single|multiple)", False, [PASS] * 3, id="resizes"),
        pytest.param(
            "dra/all:TestDRA/all/(PartitionableDevices|NoScheduleWithSlices)", False, [PASS] * 3, id="devices"
        ),
        pytest.param("TestMultipleSchedulingProfiles", False, [FAIL] * 2, id="a difference"),
        pytest.param("TestMultipleSchedulingProfiles", True, [PASS] * 2, id="no difference in the control"),
    ],
)
def test_sample(binaries, tmp_path, only, control, want_outcomes):
    expectations = load()
    program = Program(expectations)
    if not program.path.is_file():
        skip(MISSING)
    (selected,) = select(program.tests(), only)

    finished = Runner(program, binaries, expectations, tmp_path, control=control).run(selected)

    report = Report(expectations, program.tests(), [finished], control=control)
    if problems := report.problems():
        pytest.fail("\n".join(problems), pytrace=False)
    assert [result.outcome for result in report.counted] == want_outcomes
