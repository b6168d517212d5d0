"""Mapping of error reasons to gRPC status codes and details, as a client receives them."""

import grpc
import grpc.aio
import pytest
import structlog.testing

from berth.errors import BerthError
from berth.v1 import placement_service_pb2 as pb
from berth.v1 import resources_pb2
from berth_server.api.errors import FieldViolation, PlacementError, Reason
from berth_server.api.results import Failure
from berth_server.rpc.codec.encode import put_failure
from berth_server.rpc.errors import of_bug
from testkit.rpc.errors import details_of, violations_of
from testkit.rpc.rig import Rig

SCORE = pb.ScoreRequest(item=resources_pb2.Item(run=resources_pb2.ObjectKey(name="train")))
WANT_CODES = {
    "INVALID_ARGUMENT": {"INVALID_FIELD", "INLINE_NOT_ALLOWED", "UID_REQUIRED"},
    "NOT_FOUND": {"UNKNOWN_ITEM", "UNKNOWN_CANDIDATE", "UNKNOWN_RESERVATION"},
    "ABORTED": {"RESERVATION_CONFLICT", "STALE_TARGET", "STALE_ITEM", "STALE_EPOCH"},
    "FAILED_PRECONDITION": {
        "NOT_LEADER",
        "NOT_ELIGIBLE",
        "MEMBER_OF_GROUP",
        "RESERVED_BY_OTHER",
        "BIND_IN_PROGRESS",
        "BIND_REFUSED",
        "ATTEMPT_OVER",
    },
    "UNAVAILABLE": {"NO_LEADER", "NOT_SYNCED", "VIEW_TOO_OLD", "VIEW_BEHIND", "SHUTTING_DOWN", "ACCESS_UNKNOWN"},
    "RESOURCE_EXHAUSTED": {"OVER_LIMIT", "TOO_MANY_HELD"},
    "UNAUTHENTICATED": {"UNAUTHENTICATED"},
    "PERMISSION_DENIED": {"PERMISSION_DENIED"},
    "INTERNAL": {"INTERNAL"},
}
WANT_DETAILS = {
    "INVALID_ARGUMENT": {"BadRequest"},
    "NOT_FOUND": {"ResourceInfo"},
    "ABORTED": {"RetryInfo"},
    "RESOURCE_EXHAUSTED": {"QuotaFailure", "RetryInfo"},
}


@pytest.mark.one_in(3)
@pytest.mark.parametrize("reason", Reason)
async def test_maps_every_reason(rig: Rig, reason: Reason) -> None:
    """Each reason has one code, ErrorInfo, and the detail that belongs to the code."""
    rig.service.failure = PlacementError(reason, "This is what to do.", metadata={"run": "default/train"})
    error = await _failure(rig)
    want_code = next(code for code, reasons in WANT_CODES.items() if reason.value in reasons)
    assert error.code().name == want_code
    assert error.details() == "This is what to do."
    details = details_of(error)
    info = details.pop("ErrorInfo")
    want_passing = want_code == "UNAVAILABLE" or reason is Reason.OVER_LIMIT
    want_metadata = {"run": "default/train"} | ({"passing": "true"} if want_passing else {})
    assert (info.reason, info.domain, dict(info.metadata)) == (reason.value, "berth.dev", want_metadata)
    assert BerthError.from_rpc_error(error).passing is want_passing
    assert set(details) == WANT_DETAILS.get(want_code, set())
    assert rig.handled("Score", want_code) == 1


@pytest.mark.parametrize(
    "error",
    [
        pytest.param(PlacementError(Reason.NOT_ELIGIBLE, "Not yet.", passing=True), id="marked"),
        pytest.param(PlacementError(Reason.BIND_REFUSED, "Again.", metadata={"kept": "true"}), id="kept"),
        pytest.param(PlacementError(Reason.NOT_LEADER, "There.", metadata={"leader_address": "b:1"}), id="redirect"),
    ],
)
async def test_a_final_reason_has_passing_cases(rig: Rig, error: PlacementError) -> None:
    """A client finds the same key in a failed call and in a failed entry of a batch."""
    rig.service.failure = error
    entry = pb.Failure()
    put_failure(entry, Failure.of(error))
    assert details_of(await _failure(rig))["ErrorInfo"].metadata["passing"] == entry.metadata["passing"] == "true"


@pytest.mark.parametrize(
    ("reason", "metadata", "want"),
    [
        pytest.param(
            Reason.UNKNOWN_ITEM,
            {"namespace": "a", "name": "train"},
            ("kruntimes.io/Run", "a/train"),
            id="run",
        ),
        pytest.param(Reason.UNKNOWN_ITEM, {"kind": "Pod", "namespace": "a", "name": "x"}, ("Pod", "a/x"), id="pod"),
        pytest.param(
            Reason.UNKNOWN_ITEM, {"kind": "PodGroup", "name": "g"}, ("scheduling.k8s.io/PodGroup", "g"), id="group"
        ),
        pytest.param(Reason.UNKNOWN_CANDIDATE, {"kind": "Pod", "candidate": "n1"}, ("Node", "n1"), id="node"),
        pytest.param(
            Reason.UNKNOWN_CANDIDATE, {"namespace": "a", "candidate": "py-1"}, ("Pod", "a/py-1"), id="candidate"
        ),
        pytest.param(
            Reason.UNKNOWN_RESERVATION, {"reservation_id": "id"}, ("berth.dev/Reservation", "id"), id="reservation"
        ),
    ],
)
async def test_names_what_was_not_found(
    rig: Rig, reason: Reason, metadata: dict[str, str], want: tuple[str, str]
) -> None:
    """ResourceInfo has the type and name of the missing resource."""
    rig.service.failure = PlacementError(reason, "Not there.", metadata=metadata)
    info = details_of(await _failure(rig))["ResourceInfo"]
    assert (info.resource_type, info.resource_name, info.description) == (*want, "Not there.")


@pytest.mark.parametrize(
    ("reason", "retry_after", "want"),
    [
        pytest.param(Reason.STALE_TARGET, None, 0.1, id="conflicts-soon"),
        pytest.param(Reason.OVER_LIMIT, None, 1.0, id="limits-later"),
        pytest.param(Reason.OVER_LIMIT, 2.5, 2.5, id="as-the-service-says"),
        pytest.param(Reason.VIEW_BEHIND, 0.25, 0.25, id="also-where-there-is-no-default"),
    ],
)
async def test_says_when_to_try_again(rig: Rig, reason: Reason, retry_after: float | None, want: float) -> None:
    """RetryInfo has the error's `retry_after`, or the default for its reason."""
    rig.service.failure = PlacementError(reason, "Later.", retry_after=retry_after)
    assert details_of(await _failure(rig))["RetryInfo"].retry_delay.ToNanoseconds() == want * 1e9


async def test_passes_violations_of_the_service_on(rig: Rig) -> None:
    """Violations from the service are reported in the same way as those from the decoder."""
    violations = [FieldViolation("item.manifest.spec", "must be an object")]
    rig.service.failure = PlacementError(Reason.INVALID_FIELD, "Wrong.", violations=violations)
    assert violations_of(await _failure(rig)) == [("item.manifest.spec", "must be an object")]


async def test_a_bug_tells_the_caller_an_id_and_the_log_the_rest(rig: Rig) -> None:
    """An exception's text may contain secrets, so it is only logged."""
    rig.service.failure = ValueError("the password is swordfish")
    with structlog.testing.capture_logs() as lines:
        error = await _failure(rig)
    assert error.code() is grpc.StatusCode.INTERNAL
    info = details_of(error)["ErrorInfo"]
    assert info.reason == "INTERNAL"
    assert info.metadata["id"] in (error.details() or "")
    assert "swordfish" not in repr(error.trailing_metadata()) + repr(error)
    assert [line["error_id"] for line in lines] == [info.metadata["id"]]
    assert lines[0]["exc_info"] is rig.service.failure
    assert lines[0]["method"] == "/berth.v1.PlacementService/Score"


@pytest.mark.parametrize("character", ["x", "\u00e9", "\u20ac", "\U0001f600"])
async def test_long_texts_are_cut_to_what_trailers_carry(rig: Rig, character: str) -> None:
    """Long messages, metadata and violations are truncated, so the client still gets Berth's error and details."""
    text = character * 5000
    violations = [FieldViolation(text, text)] * 100
    metadata = {"a": text, "b": text}
    rig.service.failure = PlacementError(Reason.INVALID_FIELD, text, metadata=metadata, violations=violations)
    error = await _failure(rig)
    assert error.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert (error.details() or "").startswith(character * 100)
    assert (error.details() or "").endswith("...")
    *shown, (_, description) = violations_of(error)
    assert shown
    assert description == f"and {100 - len(shown)} more wrong fields"


async def _failure(rig: Rig) -> grpc.aio.AioRpcError:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await rig.placement.Score(SCORE)
    return caught.value


@pytest.mark.parametrize("context", [{"method": "Score"}, {"method": "Drive", "verb": "plan"}], ids=["call", "stream"])
def test_a_bug_of_an_embedded_server_goes_to_the_log_of_its_host(context, capsys, caplog) -> None:
    """Standard output belongs to the host, which may be printing JSON."""
    structlog.reset_defaults()
    bug = ValueError("a bug")
    error = of_bug(bug, **context)
    assert capsys.readouterr().out == ""
    (record,) = caplog.records
    assert record.exc_info[1] is bug
    assert error.metadata["id"] in record.getMessage()
