"""Every call of a hold's life meets every single fault. `testkit.hold_faults` generates the table."""

import pytest

from berth.v1 import group_service_pb2 as group_pb
from berth.v1 import placement_service_pb2 as placement_pb
from berth_server.api.errors import PlacementError, Reason
from testkit.hold_faults.cells import Cell, rows
from testkit.hold_faults.faults import FAULTS

ROWS = rows()
NOT_OF_A_HOLD = {"Filter", "PlanBatch", "GetReservation"}


@pytest.mark.one_in(7)
@pytest.mark.parametrize("is_sync", [False, True], ids=["async", "sync"])
@pytest.mark.parametrize("row", ROWS, ids=str)
def test_a_hold_ends_bound_or_with_the_true_cause_and_leaves_nothing(row, is_sync):
    problems = {fault.name: Cell(row.life, is_sync=is_sync, row=row, fault=fault).problems() for fault in FAULTS}
    assert {name: found for name, found in problems.items() if found} == {}


def test_every_call_has_a_row():
    """A new RPC needs a life that makes it, unless no hold does."""
    services = [service for pb in (placement_pb, group_pb) for service in pb.DESCRIPTOR.services_by_name.values()]
    rpcs = {method.name for service in services for method in service.methods}
    assert {row.call.removesuffix(" (dry run)") for row in ROWS} == rpcs - NOT_OF_A_HOLD


def test_every_reason_has_a_column_or_is_final():
    """A new reason fails here until it is declared passing, which gives it a column, or is listed as final."""
    columns = {fault.name for fault in FAULTS}
    final = {reason.value for reason in Reason if not PlacementError(reason, "").passing}
    assert (
        {reason.value for reason in Reason} - columns
        == final
        == {
            *("INVALID_FIELD", "INLINE_NOT_ALLOWED", "UID_REQUIRED", "UNKNOWN_ITEM", "UNKNOWN_CANDIDATE"),
            *("UNKNOWN_RESERVATION", "RESERVATION_CONFLICT", "STALE_TARGET", "STALE_ITEM", "STALE_EPOCH", "NOT_LEADER"),
            *(
                "NOT_ELIGIBLE",
                "MEMBER_OF_GROUP",
                "RESERVED_BY_OTHER",
                "BIND_IN_PROGRESS",
                "BIND_REFUSED",
                "ATTEMPT_OVER",
            ),
            *("TOO_MANY_HELD", "UNAUTHENTICATED", "PERMISSION_DENIED", "INTERNAL"),
        }
    )
