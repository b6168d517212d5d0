"""Each outcome of a Plan converts to a typed value."""

from datetime import UTC, datetime
from typing import Any

import pytest

import berth
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import resources_pb2 as pb

HELD = pb.Reservation(id="r", owner="o")
POD = pb.CandidateRef(name="p1")


@pytest.mark.parametrize(
    ("result", "want"),
    [
        pytest.param({"reserved": HELD}, berth.Reserved(HELD), id="reserved"),
        pytest.param({"already_reserved": HELD}, berth.AlreadyReserved(HELD), id="already-reserved"),
        pytest.param({"fits": {"candidate": POD}}, berth.Fits(POD), id="fits"),
        pytest.param(
            {"fits": {"candidate": POD, "reservation": HELD, "group": "g"}}, berth.Fits(POD, HELD, "g"), id="fits-but"
        ),
        pytest.param({"unschedulable": {}}, berth.Unschedulable(), id="unschedulable"),
        pytest.param(
            {"unschedulable": {"reservation": HELD, "group": "g"}}, berth.Unschedulable(HELD, "g"), id="and-reserved"
        ),
        pytest.param(
            {"ineligible": {"why": 6, "detail": "d", "until": {"seconds": 60}}},
            berth.Ineligible("RETRY_DELAY", "d", datetime(1970, 1, 1, 0, 1, tzinfo=UTC)),
            id="ineligible",
        ),
        pytest.param({"ineligible": {"why": 1}}, berth.Ineligible("TERMINAL"), id="ineligible-for-ever"),
        pytest.param({"ineligible": {"why": 99}}, berth.Ineligible("99"), id="a-reason-of-a-newer-server"),
        pytest.param({"already_assigned": {"candidate": POD}}, berth.AlreadyAssigned(POD), id="already-assigned"),
        pytest.param(
            {"invalid": {"violations": [{"reason": "R", "field": "f", "message": "m"}]}},
            berth.Invalid((placement_pb.Violation(reason="R", field="f", message="m"),)),
            id="invalid",
        ),
        pytest.param({}, berth.Unrecognized(), id="an-outcome-of-a-newer-server"),
    ],
)
def test_outcome(result: dict[str, Any], want: berth.Outcome) -> None:
    assert berth.outcome(placement_pb.PlanResponse(**result)) == want


def test_every_outcome_of_the_api_has_one() -> None:
    """Fails if a branch is added to the `result` oneof without an outcome class."""
    branches = placement_pb.PlanResponse.DESCRIPTOR.oneofs_by_name["result"].fields
    for branch in branches:
        answer = placement_pb.PlanResponse()
        getattr(answer, branch.name).SetInParent()
        assert not isinstance(berth.outcome(answer), berth.Unrecognized), branch.name
