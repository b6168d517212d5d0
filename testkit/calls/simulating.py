"""Calls Simulate on a harness through the SDK's builders and the server's codec, and helps to detect side effects."""

from collections.abc import Sequence
from copy import copy

from berth import whatif
from berth.v1 import simulation_pb2 as pb
from berth.v1.simulation_pb2 import SimulateResponse
from berth_server.rpc.codec.responses import encoded
from berth_server.rpc.codec.simulation import simulate_request
from testkit.fakes.clock import no_pause
from testkit.harness import Harness
from testkit.invariants import canonical


async def simulate(
    harness: Harness, *steps: whatif.StepLike, changes: Sequence[pb.ClusterChange] = (), deadline: float | None = None
) -> list[pb.SimulationResult]:
    """Return the result of each step."""
    built = [each if isinstance(each, pb.SimulationStep) else whatif.step(each) for each in steps]
    question = await simulate_request(pb.SimulateRequest(steps=built, changes=changes), no_pause(), deadline=deadline)
    return list(encoded(SimulateResponse, await harness.inspector.simulate(question)).results)


def placements(result: pb.SimulationResult) -> dict[str, int]:
    """Return the number of items by name of the candidate."""
    return {each.candidate: each.count for each in result.placements}


def observable(harness: Harness) -> dict[str, object]:
    """Return a copy of everything in which a side effect would show."""
    service, state = harness.service, canonical(harness.service.state)
    return {
        "targets": repr(state.pop("targets")),
        "state": {name: copy(value) for name, value in state.items()},
        "groups": [(group, service.state.groups.members(group)) for group in service.state.groups],
        "versions": (harness.api.version, service.state.generation),
        "metrics": [sample.value for family in harness.metrics._registry.collect() for sample in family.samples],
        "decisions": list(service.decisions),
        "queue": list(service.queue.rows()),
        "reservations": repr(harness.reservations),
        "cached classes": [list(engine.classes._classes) for engine in service.reader.engines_of("").values()],
    }
