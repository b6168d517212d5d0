"""Every field of every response has a source in its result."""

from collections.abc import Mapping
from enum import Enum
from typing import TypeVar, get_args, get_origin, get_type_hints

import pytest

from berth.v1 import group_service_pb2, inspection_service_pb2, preemption_pb2, queue_service_pb2, simulation_pb2
from berth_server.api import explanation, group_results, preemption, results, simulation
from berth_server.api.runtimes import RuntimeSummary
from berth_server.api.server_info import ServerInfo
from berth_server.rpc.codec.by_name import enum_numbers
from berth_server.rpc.codec.responses import encoded

RESULTS = {
    inspection_service_pb2.ExplainResponse: explanation.ExplainResult,
    inspection_service_pb2.ExplainPendingResponse: explanation.ExplainPendingResult,
    inspection_service_pb2.GetServerInfoResponse: ServerInfo,
    inspection_service_pb2.ListRunsResponse: results.Page[results.ItemSummary],
    inspection_service_pb2.ListPodsResponse: results.Page[results.ItemSummary],
    inspection_service_pb2.ListGroupsResponse: results.Page[group_results.GroupSummary],
    inspection_service_pb2.ListRuntimesResponse: results.Page[RuntimeSummary],
    inspection_service_pb2.ListCandidatesResponse: results.Page[results.CandidateSummary],
    inspection_service_pb2.ListReservationsResponse: results.Page[results.ReservationInfo],
    inspection_service_pb2.ListPendingResponse: results.Page[results.PendingItem],
    group_service_pb2.ReserveGroupResponse: group_results.ReserveGroupResult,
    group_service_pb2.BindGroupResponse: group_results.BindGroupResult,
    preemption_pb2.PreviewPreemptionResponse: preemption.PreviewResult,
    preemption_pb2.Victim: preemption.Victim,
    preemption_pb2.BrokenBudget: preemption.BrokenBudget,
    simulation_pb2.SimulateResponse: simulation.SimulateResult,
    queue_service_pb2.WatchQueueStatsResponse: results.QueueStats,
}


def type_of(owner, attribute):
    """Return the type of an attribute or property, or of its elements if it is optional or a collection."""
    plain = get_origin(owner) or owner
    member = getattr(plain, attribute, None)
    hints = (
        {attribute: get_type_hints(member.fget)["return"]} if isinstance(member, property) else get_type_hints(plain)
    )
    assert attribute in hints, f"{plain.__name__} has no attribute {attribute}"
    hint = hints[attribute]
    while get_args(hint):
        hint = get_args(hint)[1 if get_origin(hint) is Mapping else 0]
    return get_args(owner)[0] if isinstance(hint, TypeVar) else hint


def check(descriptor, result, seen):
    if descriptor.name in encoded.by_hand or descriptor.GetOptions().map_entry or (descriptor, result) in seen:
        return
    seen.add((descriptor, result))
    assert encoded.sources.get(descriptor.name, {}).keys() <= set(descriptor.fields_by_name)
    for field in descriptor.fields:
        source, part = encoded.source(field), result
        if not isinstance(source, str):
            continue
        for attribute in source.split("."):
            part = type_of(part, attribute)
        if field.enum_type is not None:
            assert issubclass(part, Enum)
            assert part.__members__.keys() <= enum_numbers(field.enum_type).keys()
        elif field.message_type is not None:
            check(field.message_type, part, seen)


@pytest.mark.parametrize("message", RESULTS, ids=lambda message: message.__name__)
def test_every_field_has_a_source(message):
    check(message.DESCRIPTOR, RESULTS[message], set())


def test_a_field_without_a_source_is_found():
    with pytest.raises(AssertionError, match="BrokenBudget has no attribute kind"):
        check(preemption_pb2.Victim.DESCRIPTOR, preemption.BrokenBudget, set())
