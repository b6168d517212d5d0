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
from berth_server.framework.extension_points import CustomPluginError
from berth_server.objects.frozen import Frozen
from berth_server.objects.truncation import truncate
from berth_server.observability.logging import StdlibLog

DOMAIN: Final = "berth.dev"
_MAX_MESSAGE_BYTES: Final = 1024
_MAX_VALUE_BYTES: Final = 256
"""The limit for one metadata value, or one text of a violation."""
_MAX_VIOLATIONS_BYTES: Final = 2048
"""The limit for all violations together."""
Detail = Any  # a google.rpc message; that package has no type stubs


_RESOURCE_TYPE_BY_KIND: Final = {
    "Pod": "Pod",
    "PodGroup": "scheduling.k8s.io/PodGroup",
    "CompositePodGroup": "scheduling.k8s.io/CompositePodGroup",
}


class _Rule(Frozen):
    """The status code and details of one reason."""

    code: StatusCode
    build_detail: Callable[[PlacementError], Detail] | None = None
    """Builds the detail that the status has in addition to the ErrorInfo, which every status has."""
    retry_after: float | None = None
    """The retry delay in seconds, unless the error has its own. Without any delay, the status has no RetryInfo."""


def _bad_request(error: PlacementError) -> Detail:
    violations = error.violations
    if not violations and "field" in error.metadata:
        violations = (FieldViolation(error.metadata["field"], error.message),)
    return details_pb.BadRequest(field_violations=_violations_that_fit(violations))


def _missing_item(error: PlacementError) -> Detail:
    kind = error.metadata.get("kind", "")
    resource_type = _RESOURCE_TYPE_BY_KIND.get(kind, "kruntimes.io/Run")
    return _resource_info(error, resource_type, name=error.metadata.get("name", ""))


def _missing_candidate(error: PlacementError) -> Detail:
    # `kind` is that of the item. The candidate of a Pod is a Node, and that of a Run is a Pod.
    resource_type = "Node" if error.metadata.get("kind") == "Pod" else "Pod"
    return _resource_info(error, resource_type, name=error.metadata.get("candidate", ""))


def _missing_reservation(error: PlacementError) -> Detail:
    return _resource_info(error, "berth.dev/Reservation", name=error.metadata.get("reservation_id", ""))


def _resource_info(error: PlacementError, resource_type: str, name: str) -> Detail:
    short_name = truncate(name, _MAX_VALUE_BYTES, "...")
    namespace = error.metadata.get("namespace")
    return details_pb.ResourceInfo(
        resource_type=resource_type,
        resource_name=f"{namespace}/{short_name}" if namespace else short_name,
        description=truncate(error.message, _MAX_VALUE_BYTES, "..."),
    )


def _quota_failure(error: PlacementError) -> Detail:
    violation = {
        "subject": error.metadata.get("subject", "server"),
        "description": truncate(error.message, _MAX_VALUE_BYTES, "..."),
    }
    return details_pb.QuotaFailure(violations=[violation])


_INVALID: Final = _Rule(StatusCode.INVALID_ARGUMENT, _bad_request)
_ABORTED: Final = _Rule(StatusCode.ABORTED, retry_after=0.1)
_PRECONDITION: Final = _Rule(StatusCode.FAILED_PRECONDITION)
_UNAVAILABLE: Final = _Rule(StatusCode.UNAVAILABLE)

TABLE: Final[Mapping[Reason, _Rule]] = MappingProxyType(
    {
        Reason.INVALID_FIELD: _INVALID,
        Reason.INLINE_NOT_ALLOWED: _INVALID,
        Reason.UID_REQUIRED: _INVALID,
        Reason.UNKNOWN_ITEM: _Rule(StatusCode.NOT_FOUND, _missing_item),
        Reason.UNKNOWN_CANDIDATE: _Rule(StatusCode.NOT_FOUND, _missing_candidate),
        Reason.UNKNOWN_RESERVATION: _Rule(StatusCode.NOT_FOUND, _missing_reservation),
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
    return status_pb2.Status(
        code=number_of(rule.code),
        message=truncate(error.message, _MAX_MESSAGE_BYTES, "..."),
        details=[_pack_as_any(detail) for detail in _details_of(error, rule)],
    )


def _details_of(error: PlacementError, rule: _Rule) -> list[Detail]:
    details = [_error_info(error)]
    if rule.build_detail is not None:
        details.append(rule.build_detail(error))

    retry_after = rule.retry_after if error.retry_after is None else error.retry_after
    if retry_after is not None:
        details.append(_retry_info(retry_after))
    return details


def _error_info(error: PlacementError) -> Detail:
    metadata = sent_metadata(error.reason, error.metadata)
    truncated = {key: truncate(value, _MAX_VALUE_BYTES, "...") for key, value in metadata.items()}
    return details_pb.ErrorInfo(reason=error.reason.value, domain=DOMAIN, metadata=truncated)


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


def _pack_as_any(message: Detail) -> AnyMessage:
    packed = AnyMessage()
    packed.Pack(message)
    return packed


def _violations_that_fit(violations: Sequence[FieldViolation]) -> list[Detail]:
    """Return as many violations as fit in the trailers. If some are omitted, a last entry counts them."""
    fitting: list[Detail] = []
    bytes_left = _MAX_VIOLATIONS_BYTES
    for index, violation in enumerate(violations):
        row = details_pb.BadRequest.FieldViolation(
            field=truncate(violation.field, _MAX_VALUE_BYTES, "..."),
            description=truncate(violation.description, _MAX_VALUE_BYTES, "..."),
        )
        bytes_left -= row.ByteSize()
        if bytes_left < 0:
            rest = f"and {len(violations) - index} more wrong fields"
            fitting.append(details_pb.BadRequest.FieldViolation(field="...", description=rest))
            break
        fitting.append(row)
    return fitting
