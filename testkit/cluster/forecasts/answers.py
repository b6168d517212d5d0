"""Asks Berth about a judged case, as `berth simulate --exit-code --strict` would."""

from typing import Final

from berth import whatif
from berth.application.values import put
from berth.cli.wording.verdicts import is_negative
from berth.v1 import simulation_pb2 as pb
from berth_server.rpc.codec.responses import encoded
from berth_server.rpc.codec.simulation import simulate_request
from testkit.cluster.forecasts.judge import Case
from testkit.fakes.clock import no_pause
from testkit.pods import stage

COMPLETES: Final = "completes"
STUCK: Final = "stuck"
DEPENDS: Final = "depends"


async def ask(case: Case) -> pb.SimulateResponse:
    """Simulate the change on the objects as they were before it."""
    world, harness = case.world, await stage(*case.before)
    drains = [whatif.drain(whatif.node(name)) for name in world.drained]
    # The judge replaces each spec, so these are the stored objects. A UID says so.
    release = [put(manifest, ("metadata", "uid"), "stored") for manifest in world.release]
    request = pb.SimulateRequest(steps=map(whatif.step, release), changes=drains, update=not drains)
    answer = await harness.inspector.simulate(await simulate_request(request, no_pause(), deadline=None))
    await harness.service.stop()
    return encoded(pb.SimulateResponse, answer)


def forecast_of(answer: pb.SimulateResponse) -> str:
    """Any caveat makes an answer indefinite."""
    if is_negative(answer.verdict):
        return STUCK
    has_caveats = any(result.caveats or result.diagnosis.caveats for result in (*answer.results, *answer.evicted))
    return DEPENDS if has_caveats else COMPLETES
