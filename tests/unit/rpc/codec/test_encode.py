"""Encoding of service results as protobuf responses."""

from dataclasses import replace
from typing import Any

import pytest
from google.protobuf.json_format import MessageToDict

from berth.v1.inspection_service_pb2 import (
    GetServerInfoResponse,
    ListCandidatesResponse,
    ListPendingResponse,
    ListPodsResponse,
    ListReservationsResponse,
    ListRunsResponse,
)
from berth.v1.placement_service_pb2 import PlanBatchResponse
from berth_server.api import results
from berth_server.api.errors import Reason
from berth_server.api.paging import ListQuery
from berth_server.objects.candidate import PoolKey
from berth_server.objects.eligibility import AlreadyAssigned, Ineligible, IneligibleReason, Invalid, Violation
from berth_server.rpc.codec import encode
from berth_server.rpc.codec.responses import encoded
from testkit.fakes.placement_service import (
    EVALUATED_AT,
    POOL,
    FakeService,
    make_diagnosis,
    make_pod,
    make_reservation,
    make_scored,
    make_snapshot,
)

SNAPSHOT = {
    "instance": "berth-0",
    "generation": "7",
    "poolEpoch": "e1",
    "evaluatedAt": "2026-03-01T12:00:00.250Z",
    "viewAge": "0.250s",
    "leader": True,
    "reservationsIncluded": True,
}
POD_1 = {"name": "py-1", "uid": "uid-1"}
POD_2 = {"name": "py-2", "uid": "uid-2"}
FULL = {
    "plugin": "RuntimePodAvailability",
    "reason": "InsufficientCapacity",
    "detail": "gpu: needs 2, 1 free",
}
HEAD: dict[str, Any] = {
    "snapshot": SNAPSHOT,
    "verdict": {"code": "VERDICT_CODE_FITS"},
    "pool": {"namespace": "default", "runtime": "py", "kind": "Run"},
    "diagnosis": {
        "considered": 3,
        "feasible": 1,
        "reasons": [
            {
                "plugin": "RuntimePodAvailability",
                "reason": "InsufficientCapacity",
                "count": 2,
                "nearestMiss": "gpu: 1 short",
                "nearest": POD_2,
            }
        ],
    },
}
SCORED_1 = {
    "candidate": POD_1,
    "total": "150",
    "scores": [
        {"plugin": "PreferredRunAffinity", "raw": "5", "normalized": "100", "weight": "1", "weighted": "100"},
        {"plugin": "LeastLoaded", "raw": "333333", "normalized": "50", "weight": "1", "weighted": "50"},
    ],
}
RESERVATION = {
    "id": "7d2a4e5e-2f5c-4a0e-9b53-1f4f5f0f8a11",
    "item": {"namespace": "default", "name": "train", "uid": "run-uid"},
    "candidate": POD_1,
    "requests": {"runs": "1", "gpu": "2"},
    "state": "RESERVATION_STATE_HELD",
    "heldUntil": "2026-03-01T12:00:00.250Z",
    "owner": "unix",
    "createdAt": "2026-03-01T12:00:00.250Z",
    "kind": "Run",
}


async def test_encodes_verdicts() -> None:
    """A candidate without rejections is feasible."""
    answer = await FakeService().filter(None)  # type: ignore[arg-type]  # the fake does not look at it
    want = HEAD | {
        "rows": [{"candidate": POD_1, "feasible": True}, {"candidate": POD_2, "rejections": [FULL]}],
        "nextPageToken": "more",
    }
    assert MessageToDict(encode.filter_response(answer)) == want


async def test_encodes_a_ranking() -> None:
    """A feasible candidate has one score per plugin, and a rejected candidate has its rejection instead."""
    answer = await FakeService().score(None)  # type: ignore[arg-type]  # the fake does not look at it
    want = HEAD | {
        "chosen": POD_1,
        "rows": [SCORED_1, {"candidate": POD_2, "rejection": FULL}],
        "unknownCandidates": ["nobody"],
    }
    assert MessageToDict(encode.score_response(answer)) == want


def test_nothing_chosen_is_unset() -> None:
    """`chosen` is unset if no candidate was chosen. Pool, diagnosis and view age are set even when they are zero."""
    snapshot = make_snapshot(view_age=0.0)
    nothing = results.Diagnosis(0, 0, (), "")
    response = encode.score_response(results.ScoreResult(snapshot, PoolKey("Run", "", ""), nothing, None, ()))
    assert not response.HasField("chosen")
    assert response.HasField("pool")
    assert response.HasField("diagnosis")
    assert response.snapshot.HasField("view_age")


def test_a_raw_score_saturates() -> None:
    """A raw score is an unbounded integer in the server, and is clamped to int64 in the response."""
    scored = results.ScoredCandidate(make_pod(1), 1, [results.PluginScore("P", 2**70, 1, 1)])
    response = encode.score_response(results.ScoreResult(make_snapshot(), POOL, make_diagnosis(), None, [scored]))
    assert response.rows[0].scores[0].raw == 2**63 - 1


@pytest.mark.parametrize(
    ("result", "want"),
    [
        pytest.param(results.Reserved(make_reservation()), {"reserved": RESERVATION}, id="reserved"),
        pytest.param(
            results.AlreadyReserved(make_reservation()), {"alreadyReserved": RESERVATION}, id="already-reserved"
        ),
        pytest.param(results.Fits(make_pod(1)), {"fits": {"candidate": POD_1}}, id="fits"),
        pytest.param(
            results.Fits(make_pod(1), make_reservation(), "gang"),
            {"fits": {"candidate": POD_1, "reservation": RESERVATION, "group": "gang"}},
            id="fits-but",
        ),
        pytest.param(results.Unschedulable(), {"unschedulable": {}}, id="unschedulable"),
        pytest.param(
            results.Unschedulable(make_reservation(), "gang"),
            {"unschedulable": {"reservation": RESERVATION, "group": "gang"}},
            id="unschedulable-and",
        ),
        pytest.param(
            Ineligible(IneligibleReason.RETRY_DELAY, EVALUATED_AT),
            {"ineligible": {"why": "INELIGIBLE_REASON_RETRY_DELAY", "until": "2026-03-01T12:00:00.250Z"}},
            id="retry-delay",
        ),
        pytest.param(
            Ineligible(IneligibleReason.UNSUPPORTED_FIELD, detail="spec.x: 1"),
            {"ineligible": {"why": "INELIGIBLE_REASON_UNSUPPORTED_FIELD", "detail": "spec.x: 1"}},
            id="unsupported",
        ),
        pytest.param(AlreadyAssigned(make_pod(2)), {"alreadyAssigned": {"candidate": POD_2}}, id="already-assigned"),
        pytest.param(
            Invalid([Violation("InvalidResources", "spec.resources", "negative")]),
            {
                "invalid": {
                    "violations": [{"reason": "InvalidResources", "field": "spec.resources", "message": "negative"}]
                }
            },
            id="invalid",
        ),
        pytest.param(Invalid([]), {"invalid": {}}, id="invalid-without-list"),
    ],
)
def test_encodes_every_outcome_of_a_plan(result: results.PlanOutcome, want: dict[str, Any]) -> None:
    """Each outcome sets its own field of the oneof, even if its message is empty."""
    answer = results.PlanResult(make_snapshot(), POOL, make_diagnosis(), result, [make_scored(1)])
    assert MessageToDict(encode.plan_response(answer)) == HEAD | {"best": [SCORED_1]} | want


@pytest.mark.parametrize("state", results.ReservationState)
def test_encodes_every_state_of_a_reservation(state: results.ReservationState) -> None:
    """Every state has a protobuf enum value, and `heldUntil` is unset if the reservation has no expiry."""
    result = results.Reserved(make_reservation(state=state, held_until=None))
    response = encode.plan_response(results.PlanResult(make_snapshot(), POOL, make_diagnosis(), result))
    got = MessageToDict(response.reserved)
    assert got["state"] == f"RESERVATION_STATE_{state.value}"
    assert "heldUntil" not in got


@pytest.mark.parametrize("why", IneligibleReason)
def test_encodes_every_ineligibility(why: IneligibleReason) -> None:
    answer = results.PlanResult(make_snapshot(), POOL, make_diagnosis(), Ineligible(why))
    assert MessageToDict(encode.plan_response(answer))["ineligible"]["why"] == f"INELIGIBLE_REASON_{why.name}"


async def test_encodes_a_batch() -> None:
    """Each plan has one result, in order. A failure has the code, reason and metadata of the unary error."""
    fine = results.PlanResult(make_snapshot(), POOL, make_diagnosis(), results.Fits(make_pod(1)))
    failure = results.Failure(Reason.STALE_ITEM, "Another uid.", {"name": "train"})
    want = {
        "results": [
            {"response": HEAD | {"fits": {"candidate": POD_1}}},
            {
                "failure": {
                    "code": 10,
                    "reason": "STALE_ITEM",
                    "message": "Another uid.",
                    "metadata": {"name": "train"},
                }
            },
        ]
    }
    assert MessageToDict(encoded(PlanBatchResponse, [fine, failure])) == want


def test_encodes_the_room_taken() -> None:
    """The response has the reservation and the snapshot on which it was made."""
    answer = results.ReserveResult(make_snapshot(), make_reservation())
    assert MessageToDict(encode.reserve_response(answer)) == {"snapshot": SNAPSHOT, "reservation": RESERVATION}


@pytest.mark.parametrize("outcome", results.BindOutcome)
def test_encodes_an_assignment(outcome: results.BindOutcome) -> None:
    want = {"outcome": f"BIND_OUTCOME_{outcome.value}", "candidate": POD_1, "resourceVersion": "43"}
    assert MessageToDict(encode.bind_response(results.BindResult(outcome, make_pod(1), 43))) == want


async def test_encodes_reservations() -> None:
    """ListReservations encodes a reservation in the same way as Reserve."""
    page = await FakeService().list_reservations(ListQuery())
    want = {"reservations": [RESERVATION], "nextPageToken": "more"}
    assert MessageToDict(encoded(ListReservationsResponse, page)) == want


@pytest.mark.parametrize("state", results.PendingState)
async def test_encodes_what_waits(state: results.PendingState) -> None:
    """A queue entry has its state, position and reasons. Every state has a protobuf enum value."""
    page = await FakeService().list_pending(ListQuery())
    response = encoded(ListPendingResponse, results.Page([replace(page.rows[0], state=state)], "more"))
    want = {
        "item": {"namespace": "default", "name": "train", "uid": "run-uid"},
        "kind": "Run",
        "state": f"PENDING_STATE_{state.value}",
        "position": 1,
        "poolPosition": 1,
        "attempts": 2,
        "errors": 3,
        "backoffLeft": "0.500s",
        "reasons": ["InsufficientCapacity"],
        "message": "0/3 runtime pods: 3 InsufficientCapacity",
        "notBefore": "2026-03-01T12:00:00.250Z",
    }
    assert MessageToDict(response) == {"items": [want], "nextPageToken": "more"}


async def test_encodes_runs() -> None:
    """Each key has `minResourceVersion` set, so a client can use it to read at least the listed version."""
    page = await FakeService().list_items(ListQuery())
    want = {
        "runs": [
            {
                "key": {"namespace": "default", "name": "train", "uid": "run-uid", "minResourceVersion": "42"},
                "runtime": "py",
                "phase": "Running",
                "assigned": POD_1,
                "requests": {"runs": "1"},
                "attempt": 1,
                "createdAt": "2026-03-01T12:00:00.250Z",
            }
        ],
        "nextPageToken": "more",
    }
    assert MessageToDict(encoded(ListRunsResponse, page)) == want
    waiting = replace(page.rows[0], assigned=None, created_at=None)
    row = encoded(ListRunsResponse, results.Page([waiting])).runs[0]
    assert not row.HasField("assigned")
    assert not row.HasField("created_at")


async def test_encodes_candidates() -> None:
    """A candidate is available if it has no reason set. Amounts are clamped to 2^62."""
    page = await FakeService().list_candidates(ListQuery())
    common = {
        "namespace": "default",
        "runtime": "py",
        "node": "node-1",
        "kind": "Run",
        "resources": {
            "runs": {"capacity": "2", "used": "1"},
            "gpu": {"capacity": str(2**62), "used": str(2**62)},
        },
    }
    want = {
        "candidates": [
            common | {"candidate": POD_1, "available": True},
            common | {"candidate": POD_2, "reason": "StaleHeartbeat", "overcommitted": True},
        ]
    }
    assert MessageToDict(encoded(ListCandidatesResponse, page)) == want


async def test_encodes_who_answers() -> None:
    """Resource versions are encoded as strings, as in Kubernetes."""
    want = {
        "version": "0.1.0",
        "instance": "berth-0",
        "leader": True,
        "synced": True,
        "generation": "7",
        "views": [{"kind": "Run", "objects": "3", "resourceVersion": "42", "age": "0.500s", "undecodable": "1"}],
        "profiles": [
            {
                "name": "default",
                "plugins": [{"name": "LeastLoaded", "weight": "1", "arguments": {"unbound": "ignore"}}],
            }
        ],
        "counts": {"runs": "3"},
        "asOf": "2026-03-01T12:00:00.250Z",
    }
    assert MessageToDict(encoded(GetServerInfoResponse, await FakeService().server_info())) == want


@pytest.mark.parametrize("number", [-(2**31) - 1, 2**31, 3_000_000_000, 2**63, 10**30, -(10**30)])
async def test_a_number_beyond_its_type_costs_nobody_the_answer(number: int) -> None:
    """An attempt count outside int32 is clamped, and the other Runs in the list are unaffected."""
    page = await FakeService().list_items(ListQuery())
    row = page.rows[0]
    response = encoded(ListRunsResponse, results.Page([row, replace(row, attempt=number)]))
    assert [each.attempt for each in response.runs] == [1, 2**31 - 1 if number > 0 else -(2**31)]


async def test_encodes_pods() -> None:
    """A Pod has a priority and no runtime."""
    page = await FakeService().list_items(ListQuery())
    pod = replace(page.rows[0], kind="Pod", pool=PoolKey("Pod", "", ""), priority=7, requests={"cpu": 500})
    want = {
        "key": {"namespace": "default", "name": "train", "uid": "run-uid", "minResourceVersion": "42"},
        "phase": "Running",
        "assigned": POD_1,
        "requests": {"cpu": "500"},
        "priority": 7,
        "createdAt": "2026-03-01T12:00:00.250Z",
    }
    assert MessageToDict(encoded(ListPodsResponse, results.Page([pod], "more"))) == {
        "pods": [want],
        "nextPageToken": "more",
    }


def test_encodes_what_is_not_judged() -> None:
    """A caveat is prefixed with `not_judged:`."""
    diagnosis = replace(make_diagnosis(), caveats=("VolumeBinding (1 unbound claim)",))
    answer = results.PlanResult(make_snapshot(), POOL, diagnosis, results.Fits(make_pod(1)))
    assert list(encode.plan_response(answer).diagnosis.caveats) == ["not_judged: VolumeBinding (1 unbound claim)"]
