"""Maps each error reason to a gRPC status code and google.rpc details (AIP-193).

Any exception other than PlacementError is a bug: it is logged, and the caller gets only an error ID. Long texts and
lists are truncated, because trailers above the limit (8 KiB by default) reach the client as a transport error.
"""

import uuid
from collections.abc import Callable, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final

import grpc
from google.protobuf.any_pb2 import Any as AnyMessage
from google.rpc import error_details_pb2 as details_pb
from google.rpc import status_pb2
from grpc import StatusCode
from grpc_status import rpc_status

from berth_server.api.errors import PASSING, FieldViolation, PlacementError, Reason, is_passing, plugin_failed
from berth_server.framework.contracts import CustomPluginError
from berth_server.objects.frozen import Frozen
from berth_server.observability.host_log import StdlibLog

DOMAIN: Final = "berth.dev"
_MAX_MESSAGE: Final = 1024  # bytes
_MAX_VALUE: Final = 256  # bytes of one metadata value or one violation's text
_MAX_VIOLATIONS: Final = 2048  # bytes of all violations together
Detail = Any  # a google.rpc message; that package has no type stubs


class _Rule(Frozen):
    """The status code and details of one reason.

    `retry_after` is the default retry delay in seconds, which an error can override. If there is no delay in either the
    rule or the error, the status has no RetryInfo.
    """

    code: StatusCode
    detail: Callable[[PlacementError], Detail] | None = None
    retry_after: float | None = None


def _bad_request(error: PlacementError) -> Detail:
    violations = error.violations
    if not violations and "field" in error.metadata:
        violations = (FieldViolation(error.metadata["field"], error.message),)
    return details_pb.BadRequest(field_violations=_fitting(violations))


def _resource_info(default_type: str, key: str, **by_kind: str) -> Callable[[PlacementError], Detail]:
    """Return a builder of the ResourceInfo for a missing object. `key` is the metadata key of the object's name.

    `by_kind` overrides `default_type` for the given kinds of item. For example, `Pod="Node"` says that the missing
    candidate of a Pod is a Node.
    """

    def build(error: PlacementError) -> Detail:
        name = _cut(error.metadata.get(key, ""), _MAX_VALUE)
        namespace = error.metadata.get("namespace")
        return details_pb.ResourceInfo(
            resource_type=by_kind.get(error.metadata.get("kind", ""), default_type),
            resource_name=f"{namespace}/{name}" if namespace else name,
            description=_cut(error.message, _MAX_VALUE),
        )

    return build


def _quota_failure(error: PlacementError) -> Detail:
    violation = {"subject": error.metadata.get("subject", "server"), "description": _cut(error.message, _MAX_VALUE)}
    return details_pb.QuotaFailure(violations=[violation])


_ITEM_TYPES: Final = {
    "Pod": "Pod",
    "PodGroup": "scheduling.k8s.io/PodGroup",
    "CompositePodGroup": "scheduling.k8s.io/CompositePodGroup",
}
_INVALID: Final = _Rule(StatusCode.INVALID_ARGUMENT, _bad_request)
_ABORTED: Final = _Rule(StatusCode.ABORTED, retry_after=0.1)
_PRECONDITION: Final = _Rule(StatusCode.FAILED_PRECONDITION)
_UNAVAILABLE: Final = _Rule(StatusCode.UNAVAILABLE)

TABLE: Final[Mapping[Reason, _Rule]] = MappingProxyType(
    {
        Reason.INVALID_FIELD: _INVALID,
        Reason.INLINE_NOT_ALLOWED: _INVALID,
        Reason.UID_REQUIRED: _INVALID,
        # A missing item is reported as a Run, unless the error's metadata has one of the kinds in _ITEM_TYPES.
        Reason.UNKNOWN_ITEM: _Rule(StatusCode.NOT_FOUND, _resource_info("kruntimes.io/Run", "name", **_ITEM_TYPES)),
        # The candidate of a Run is a Pod, and that of a Pod is a Node.
        Reason.UNKNOWN_CANDIDATE: _Rule(StatusCode.NOT_FOUND, _resource_info("Pod", "candidate", Pod="Node")),
        Reason.UNKNOWN_RESERVATION: _Rule(
            StatusCode.NOT_FOUND, _resource_info("berth.dev/Reservation", "reservation_id")
        ),
        Reason.RESERVATION_CONFLICT: _ABORTED,
        Reason.STALE_TARGET: _ABORTED,
        Reason.STALE_ITEM: _ABORTED,
        Reason.STALE_EPOCH: _ABORTED,
        Reason.NOT_LEADER: _PRECONDITION,
        Reason.NOT_ELIGIBLE: _PRECONDITION,
        Reason.MEMBER_OF_GROUP: _PRECONDITION,
        Reason.RESERVED_BY_OTHER: _PRECONDITION,
        Reason.BIND_IN_PROGRESS: _PRECONDITION,
        Reason.BIND_REFUSED: _PRECONDITION,
        Reason.ATTEMPT_OVER: _PRECONDITION,
        Reason.NO_LEADER: _UNAVAILABLE,
        Reason.NOT_SYNCED: _UNAVAILABLE,
        Reason.VIEW_TOO_OLD: _UNAVAILABLE,
        Reason.VIEW_BEHIND: _UNAVAILABLE,
        Reason.SHUTTING_DOWN: _UNAVAILABLE,
        Reason.OVER_LIMIT: _Rule(StatusCode.RESOURCE_EXHAUSTED, _quota_failure, retry_after=1.0),
        Reason.TOO_MANY_HELD: _Rule(StatusCode.RESOURCE_EXHAUSTED, _quota_failure, retry_after=1.0),
        Reason.UNAUTHENTICATED: _Rule(StatusCode.UNAUTHENTICATED),
        Reason.PERMISSION_DENIED: _Rule(StatusCode.PERMISSION_DENIED),
        Reason.ACCESS_UNKNOWN: _UNAVAILABLE,
        Reason.INTERNAL: _Rule(StatusCode.INTERNAL),
    }
)


def status_of(error: PlacementError) -> grpc.Status:
    """Convert an error to a gRPC status: code, message and trailing metadata."""
    converted: grpc.Status = rpc_status.to_status(message_of(error))
    return converted


def message_of(error: PlacementError) -> Detail:
    """Convert an error to a google.rpc.Status."""
    rule = TABLE[error.reason]
    message = _cut(error.message, _MAX_MESSAGE)
    metadata = {key: _cut(value, _MAX_VALUE) for key, value in sent_metadata(error.reason, error.metadata).items()}
    details = [details_pb.ErrorInfo(reason=error.reason.value, domain=DOMAIN, metadata=metadata)]
    if rule.detail is not None:
        details.append(rule.detail(error))
    retry_after = rule.retry_after if error.retry_after is None else error.retry_after
    if retry_after is not None:
        details.append(_retry_info(retry_after))
    return status_pb2.Status(
        code=number_of(rule.code), message=message, details=[_packed(detail) for detail in details]
    )


def sent_metadata(reason: Reason, metadata: Mapping[str, str]) -> Mapping[str, str]:
    """Return an error's metadata for a client, with the key PASSING added if the error is temporary.

    With that key, a client needs no list of the temporary reasons.
    """
    return {**metadata, PASSING: "true"} if is_passing(reason, metadata) else metadata


def of_bug(error: Exception, **context: Any) -> PlacementError:
    """Log an unexpected exception with `context`. Return an INTERNAL error that reveals only the log line's ID.

    The failure of a custom plugin is logged where it happens, and the caller gets its message.
    """
    import structlog  # noqa: PLC0415 - an embedded server needs it only here

    if isinstance(error, CustomPluginError):
        return plugin_failed(error.plugin, str(error))
    error_id = uuid.uuid4().hex[:12]
    # An embedded server does not configure structlog, whose default prints local variables to standard output.
    log = structlog.get_logger(__name__) if structlog.is_configured() else StdlibLog()
    log.error("unexpected error in a call", error_id=error_id, exc_info=error, **context)
    message = f"Internal error {error_id}: report it with this id. The server's log has the details."
    return PlacementError(Reason.INTERNAL, message, metadata={"id": error_id})


def plain_status(code: StatusCode, sentence: str) -> grpc.Status:
    """Return a status without details, for a failure that gRPC itself could report, such as a deadline."""
    status: grpc.Status = rpc_status.to_status(status_pb2.Status(code=number_of(code), message=sentence))
    return status


def number_of(code: StatusCode) -> int:
    """Return the number that stands for a status code in a message."""
    number, _name = code.value
    return number


def _retry_info(seconds: float) -> Detail:
    info = details_pb.RetryInfo()
    info.retry_delay.FromMilliseconds(round(seconds * 1000))
    return info


def _packed(message: Detail) -> AnyMessage:
    packed = AnyMessage()
    packed.Pack(message)
    return packed


def _fitting(violations: Sequence[FieldViolation]) -> list[Detail]:
    """Return as many violations as fit in the trailers. If some are omitted, a last entry counts them."""
    fitting: list[Detail] = []
    bytes_left = _MAX_VIOLATIONS
    for index, violation in enumerate(violations):
        row = details_pb.BadRequest.FieldViolation(
            field=_cut(violation.field, _MAX_VALUE), description=_cut(violation.description, _MAX_VALUE)
        )
        bytes_left -= row.ByteSize()
        if bytes_left < 0:
            rest = f"and {len(violations) - index} more wrong fields"
            fitting.append(details_pb.BadRequest.FieldViolation(field="...", description=rest))
            break
        fitting.append(row)
    return fitting


def _cut(text: str, most: int) -> str:
    """Shorten `text` to at most `most` bytes of UTF-8, ending in "..." if anything was cut."""
    raw = text.encode()
    if len(raw) <= most:
        return text
    return raw[: most - len("...")].decode(errors="ignore") + "..."
