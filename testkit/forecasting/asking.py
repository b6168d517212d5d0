"""Simulates manifests on two Nodes, and checks the forecast."""

from berth import whatif
from berth.v1 import simulation_pb2 as pb
from berth.v1.simulation_pb2 import SimulateResponse
from berth_server.rpc.codec.responses import encoded
from berth_server.rpc.codec.simulation import simulate_request
from testkit.fakes.clock import no_pause
from testkit.groups.group_objects import stage
from testkit.pods import node_json

COMPLETES = ("COMPLETES", "", "")
FULL = "InsufficientCPU"


async def ask(*manifests, objects=(), cluster=(), **fields):
    """Simulate on two Nodes with 4 cpu each."""
    harness = await stage(node_json("n1", cpu="4"), node_json("n2", cpu="4"), *cluster)
    request = pb.SimulateRequest(steps=map(whatif.step, manifests), **fields)
    for each in objects:
        request.objects.add().update(each)
    return encoded(
        SimulateResponse, await harness.inspector.simulate(await simulate_request(request, no_pause(), deadline=None))
    )


def check(answer, result, want):
    """Assert a forecast. `want` has the outcome, the reason, and a part of the fix."""
    forecast, (outcome, reason, fix) = result.forecast, want
    assert (pb.ForecastOutcome.Name(forecast.outcome), forecast.verdict.reason) == (
        f"FORECAST_OUTCOME_{outcome}",
        reason,
    )
    assert fix in forecast.fix
    assert (answer.fits, bool(result.caveats)) == (outcome != "STUCK", outcome == "DEPENDS")
