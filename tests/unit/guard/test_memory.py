"""Memory does not depend on what Runs contain or print, and hardly on finished Workflows."""

import asyncio
import gc
import tracemalloc
from uuid import UUID

import pytest

from berth_server.guard.mark import unseen_pod
from berth_server.guard.view import FOLLOWS, GuardView
from berth_server.kube.informer.informers import Informers
from berth_server.kube.scheme import Scheme
from berth_server.objects.decode import Decoder
from berth_server.objects.followed import merged
from testkit.builders import run
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.fakes.paging_server import PagingServer
from testkit.harness import Harness, new_metrics

RUNS = 200
WORKFLOW_RUNS = 2000
TEXT = "x" * 256 * 1024
MIB = 2**20


class ListOnly(Informers):
    """Its watch cancels the task that follows the kind."""

    def watch(self, _kind, _since):
        raise asyncio.CancelledError


@pytest.mark.costly
@pytest.mark.parametrize("phase", ["Running", "Failed"])
@pytest.mark.parametrize(
    "fields",
    [
        pytest.param({"source": {"inline": TEXT}}, id="source"),
        pytest.param({"annotations": {"kubectl.kubernetes.io/last-applied-configuration": TEXT}}, id="annotation"),
        pytest.param({"env": [{"name": "A", "value": TEXT}]}, id="variable"),
        pytest.param({"mode": {"task": {"args": [TEXT]}}}, id="argument"),
        pytest.param({"status": {"message": TEXT}}, id="message"),
        pytest.param({"status": {"conditions": [{"type": "Completed", "message": TEXT}]}}, id="condition"),
        pytest.param({"status": {"outputs": {"result": TEXT}}}, id="output"),
    ],
)
async def test_a_list_of_50_mib_is_neither_held_at_once_nor_kept(fields, phase):
    pod = {"metadata": {"name": "p", "uid": "p"}}
    server = PagingServer(run(f"r{number}", on=pod, phase=phase, **fields) for number in range(RUNS))
    scheme = Scheme(merged(FOLLOWS), Decoder(followed.struct for followed in FOLLOWS))
    view = GuardView(ListOnly(server, scheme, new_metrics(), NullLog(), FakeClock()), FakeClock())

    view._knows_workflows.set()

    tracemalloc.start()
    try:
        with pytest.raises(asyncio.CancelledError):
            await view.follow("Run")
        await asyncio.sleep(0)  # the event loop lets go of the last page
        gc.collect()
        kept, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert len(view.work_on(unseen_pod("ns", "p"))) == (RUNS if phase == "Running" else 0)
    assert server.largest > len(TEXT)
    assert kept < MIB
    assert peak < 24 * MIB


def finished_workflow_run(number):
    steps = [{"name": f"s{step}", "phase": "Succeeded", "runName": f"ci-{number}-{step}"} for step in range(4)]
    jobs = {f"j{job}": {"phase": "Succeeded", "steps": steps} for job in range(5)}
    metadata = {"namespace": "ns", "name": f"pull-request-{number}", "uid": str(UUID(int=number))}
    return {"kind": "WorkflowRun", "metadata": metadata, "status": {"phase": "Succeeded", "jobs": jobs}}


@pytest.mark.costly
@pytest.mark.parametrize("program", ["guard", "server"])
async def test_a_finished_workflow_run_costs_less_than_1_kib(program):
    berth = Harness(*map(finished_workflow_run, range(WORKFLOW_RUNS)))
    view = GuardView(berth.api, berth.clock)
    tracemalloc.start()
    try:
        await (view._list("WorkflowRun") if program == "guard" else berth.relist("WorkflowRun"))
        berth.seen.clear()
        gc.collect()
        kept, _peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert 0 < kept < WORKFLOW_RUNS * 1024
