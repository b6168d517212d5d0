"""Decoding of valid requests."""

from typing import Any

import pytest
from google.protobuf.duration_pb2 import Duration

from berth.v1 import inspection_service_pb2 as inspection_pb
from berth.v1 import placement_service_pb2 as pb
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.paging import ListQuery
from berth_server.api.requests import (
    BindRequest,
    Consistency,
    ExistingItem,
    FilterRequest,
    HypotheticalItem,
    PlanRequest,
    ReadOptions,
    ReleaseRequest,
    ReserveRequest,
    ScoreRequest,
)
from berth_server.api.results import Failure
from berth_server.objects.candidate import CandidateRef
from berth_server.rpc.codec import decode, decode_inspection
from testkit.fakes.clock import no_pause

RUN: Any = {"run": {"name": "train"}}
RUN_WITH_UID: Any = {"run": {"name": "train", "uid": "u"}}
MANIFEST: Any = {"manifest": {"kind": "Run"}}
PY_1: Any = {"name": "py-1", "uid": "c"}
NEXT = "t"
TRAIN = ExistingItem("Run", "default", "train")


@pytest.mark.parametrize(
    ("key", "want"),
    [
        pytest.param({"name": "train"}, TRAIN, id="default-namespace"),
        pytest.param(
            {"namespace": "a", "name": "n" * 253, "uid": "u"},
            ExistingItem("Run", "a", "n" * 253, "u"),
            id="longest-name",
        ),
        pytest.param(
            {"name": "train", "min_resource_version": "0"},
            ExistingItem("Run", "default", "train", "", 0),
            id="version-zero",
        ),
        pytest.param(
            {"name": "train", "min_resource_version": str(2**128 - 1)},
            ExistingItem("Run", "default", "train", "", 2**128 - 1),
            id="version-of-128-bits",
        ),
    ],
)
def test_decodes_a_run_that_exists(key: Any, want: ExistingItem) -> None:
    """A key becomes a reference with the namespace filled in and the version as an integer."""
    item: Any = {"run": key}
    request = pb.ScoreRequest(item=item)
    assert decode.score_request(request, deadline=None).item == want


@pytest.mark.parametrize(
    ("read", "want"),
    [
        pytest.param({}, ReadOptions(deadline=9.0), id="leader-by-default"),
        pytest.param({"consistency": 1}, ReadOptions(deadline=9.0), id="leader"),
        pytest.param({"consistency": 2}, ReadOptions(consistency=Consistency.ANY, deadline=9.0), id="any"),
        pytest.param({"max_view_age": Duration()}, ReadOptions(max_view_age=0.0, deadline=9.0), id="age-zero-is-set"),
        pytest.param(
            {"profile": "p", "max_view_age": Duration(seconds=1, nanos=500_000_001)},
            ReadOptions(profile="p", max_view_age=1.500000001, deadline=9.0),
            id="age-to-the-nanosecond",
        ),
    ],
)
def test_decodes_read_options(read: Any, want: ReadOptions) -> None:
    """An unset `max_view_age` differs from zero, and the consistency defaults to the leader."""
    request = pb.FilterRequest(item=RUN, read=read)
    assert decode.filter_request(request, deadline=9.0).read == want


def test_decodes_a_filter() -> None:
    """All fields are decoded, and the page size defaults to 10."""
    request = pb.FilterRequest(item=RUN, all_plugins=True, page_token=NEXT)
    want = FilterRequest(TRAIN, all_plugins=True, page_size=10, page_token=NEXT)
    assert decode.filter_request(request, deadline=None) == want
    assert decode.filter_request(pb.FilterRequest(item=RUN, page_size=1000), deadline=None).page_size == 1000


def test_decodes_a_score() -> None:
    """Candidate names keep their order and are deduplicated. The limit defaults to 10."""
    request = pb.ScoreRequest(item=RUN, limit=3, candidates=["b", "a", "b"])
    assert decode.score_request(request, deadline=None) == ScoreRequest(TRAIN, limit=3, candidates=("b", "a"))
    assert decode.score_request(pb.ScoreRequest(item=RUN), deadline=None).limit == 10


@pytest.mark.parametrize(
    ("hold", "want"),
    [
        pytest.param(None, 30.0, id="unset"),
        pytest.param(Duration(), 30.0, id="zero"),
        pytest.param(Duration(seconds=120), 120.0, id="longest"),
        pytest.param(Duration(nanos=1), 1e-9, id="a-nanosecond"),
        pytest.param(Duration(seconds=59, nanos=999_999_999), 59.999999999, id="just-under-a-minute"),
    ],
)
def test_decodes_a_hold(hold: Duration | None, want: float) -> None:
    """A zero or unset hold defaults to 30 s. Other values are kept exactly."""
    request = pb.PlanRequest(item=RUN, dry_run=True, hold=hold)
    assert decode.plan_request(request, identity="unix", deadline=None).hold == want


@pytest.mark.parametrize(
    ("identity", "token", "want"),
    [
        pytest.param("unix", "", "unix", id="identity-alone"),
        pytest.param("local", "driver", "local/driver", id="a-token-never-replaces-the-identity"),
    ],
)
def test_decodes_the_owner(identity: str, token: str, want: str) -> None:
    """The owner is the caller's identity, followed by the owner token if there is one."""
    request = pb.PlanRequest(item=RUN_WITH_UID, owner_token=token, attempt_id="a1")
    want_question = PlanRequest(ExistingItem("Run", "default", "train", "u"), owner=want, attempt_id="a1")
    assert decode.plan_request(request, identity=identity, deadline=None) == want_question


def test_decodes_a_hypothetical_run_for_a_dry_run() -> None:
    request = pb.PlanRequest(item=MANIFEST, dry_run=True)
    item = decode.plan_request(request, identity="unix", deadline=None).item
    assert isinstance(item, HypotheticalItem)


def test_decodes_a_reserve() -> None:
    """All fields are decoded, and the hold defaults to 30 s."""
    request = pb.ReserveRequest(item=RUN_WITH_UID, candidate=PY_1, profile="p", owner_token=NEXT)
    want = ReserveRequest(
        ExistingItem("Run", "default", "train", "u"), CandidateRef("py-1", "c"), "unix/t", 30.0, "p", deadline=9.0
    )
    assert decode.reserve_request(request, identity="unix", deadline=9.0) == want


POD_REF = {"pod": {"namespace": "ns", "name": "a", "uid": "u"}}


def test_decodes_a_release_of_an_item() -> None:
    decoded = decode.release_request(pb.ReleaseRequest(item=POD_REF), identity="local")
    assert (decoded.reservation_id, decoded.item.uid) == ("", "u")


@pytest.mark.parametrize(
    ("scope", "want"),
    [(pb.WAIT_SCOPE_UNSPECIFIED, "Any"), (pb.WAIT_SCOPE_ITEM, "Item"), (pb.WAIT_SCOPE_GROUP, "Group")],
)
def test_decodes_the_scope_of_a_wait(scope: int, want: str) -> None:
    request = pb.WaitForReservationRequest(item=POD_REF, scope=scope)
    assert decode.wait_request(request, identity="local", deadline=None).scope.value == want


@pytest.mark.parametrize(
    "fields",
    [
        pytest.param({"item": POD_REF, "scope": 9}, id="unknown"),
        pytest.param({"pod_group": POD_REF["pod"], "scope": pb.WAIT_SCOPE_ITEM}, id="a group as an item"),
    ],
)
def test_refuses_an_impossible_scope(fields: dict) -> None:
    with pytest.raises(PlacementError, match="scope"):
        decode.wait_request(pb.WaitForReservationRequest(**fields), identity="local", deadline=None)


def test_refuses_a_release_of_both_an_id_and_an_item() -> None:
    with pytest.raises(PlacementError, match="reservation_id"):
        decode.release_request(pb.ReleaseRequest(reservation_id="r", item=POD_REF), identity="local")


def test_decodes_a_release() -> None:
    request = pb.ReleaseRequest(reservation_id="r", owner_token=NEXT)
    assert decode.release_request(request, identity="local") == ReleaseRequest("r", "local/t")


@pytest.mark.parametrize(
    ("what", "want"),
    [
        pytest.param({"reservation_id": "r"}, "r", id="reservation"),
        pytest.param(
            {"target": {"item": RUN_WITH_UID, "candidate": PY_1}},
            (ExistingItem("Run", "default", "train", "u"), CandidateRef("py-1", "c")),
            id="item-and-candidate",
        ),
    ],
)
def test_decodes_a_bind(what: Any, want: Any) -> None:
    """A Bind names either a reservation, or an item and a candidate."""
    request = pb.BindRequest(**what, attempt_id="a", owner_token=NEXT)
    assert decode.bind_request(request, identity="unix", deadline=9.0) == BindRequest(want, "unix/t", "a", 9.0)


async def test_a_wrong_plan_of_a_batch_fails_in_its_place() -> None:
    """An invalid plan becomes a Failure at its index, and the other plans are still decoded."""
    right: Any = {"item": RUN_WITH_UID}
    wrong: Any = {"item": RUN}
    request = pb.PlanBatchRequest(plans=[right, wrong, right])
    first, second, third = await decode.plan_batch(request, no_pause(), identity="unix", deadline=9.0)
    assert (
        first == third == PlanRequest(ExistingItem("Run", "default", "train", "u"), "unix", ReadOptions(deadline=9.0))
    )
    assert isinstance(second, Failure)
    assert (second.reason, second.metadata) == (Reason.UID_REQUIRED, {"field": "item.run.uid"})
    assert await decode.plan_batch(pb.PlanBatchRequest(), no_pause(), identity="unix", deadline=None) == []


def test_decodes_lists() -> None:
    """The page size defaults to 100. An empty namespace stays empty and means all namespaces."""
    runs = decode_inspection.list_query(inspection_pb.ListRunsRequest(phases=["Running"], names=["b"]), "Run")
    assert runs == ListQuery(kind="Run", phases=frozenset({"Running"}), names=frozenset({"b"}), page_size=100)
    candidates = inspection_pb.ListCandidatesRequest(kind="Pod", runtime="py", include_labels=True)
    assert decode_inspection.list_query(candidates, "Run") == ListQuery(kind="Pod", pool="py", include_labels=True)
    assert decode_inspection.list_query(inspection_pb.ListPendingRequest()) == ListQuery(namespace="", page_size=100)
    reservations = inspection_pb.ListReservationsRequest(namespace="a", page_size=5, page_token=NEXT)
    assert decode_inspection.list_query(reservations) == ListQuery(namespace="a", page_size=5, page_token=NEXT)
