"""One call on a Drive stream, handled in three steps: decode, execute and encode.

An exception in any step becomes the call's answer. The steps are separate so that a stream can run one step for many
calls in a row, which keeps that code in the CPU's caches. `session` schedules the steps.
"""

from collections.abc import Mapping
from typing import Any, Final

import grpc

from berth.v1 import queue_service_pb2 as pb
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import HypotheticalItem
from berth_server.rpc import errors
from berth_server.rpc.codec import fields
from berth_server.rpc.codec.violations import Violations
from berth_server.rpc.read_throttle import ReadThrottle
from berth_server.rpc.stream.verbs import PLAN, Verb

MAX_TIMEOUT: Final = 300
_OUT_OF_TIME: Final = grpc.StatusCode.DEADLINE_EXCEEDED


class Call:
    """The state of one call. It times out `timeout` seconds after `arrived` (monotonic seconds).

    `verb` is the name of the field that is set in the DriveCall, such as `plan`, or empty if none is. `question` is the
    decoded request. A finished call has a `result` or an `error`, or has `timed_out`.
    """

    __slots__ = ("arrived", "error", "message", "question", "result", "timed_out", "timeout", "verb")

    def __init__(self, message: pb.DriveCall, arrived: float, default_timeout: float) -> None:
        self.message = message
        self.verb: str = message.WhichOneof("call") or ""
        self.arrived = arrived
        self.timeout = default_timeout
        self.question: Any = None
        self.result: Any = None
        self.error: PlacementError | None = None
        self.timed_out = False

    def decode(self, verbs: Mapping[str, Verb[Any, Any]]) -> None:
        """Decode the message into `timeout` and `question`, or set `error` if it is invalid."""
        if not self.verb:
            *others, last = verbs
            sentence = f"call must be one that this server knows: {', '.join(others)} or {last}."
            self.error = PlacementError(Reason.INVALID_FIELD, sentence, metadata={"field": "call"})
            return
        try:
            self.timeout = _timeout(self.message) or self.timeout
            self.question = verbs[self.verb].decode(self.message, self.arrived + self.timeout)
        except Exception as error:  # noqa: BLE001 - see fail
            self.fail(error)

    async def wait_for_turn(self, read_throttle: ReadThrottle) -> None:
        """Throttle a decoded read as its unary RPC is. A Plan may have to wait, but is never rejected."""
        if self.verb in ("filter", "score"):
            await read_throttle.take()  # rejects the call if the server is busy
        # A Plan of a manifest reserves nothing, so it counts as a read.
        elif self.verb == PLAN and isinstance(self.question.item, HypotheticalItem):
            await read_throttle.wait()

    def fail(self, error: Exception) -> None:
        """Fail the call. Any error but a PlacementError is a bug, which is logged and hidden from the caller."""
        if isinstance(error, PlacementError):
            self.error = error
        else:
            self.error = errors.of_bug(error, method="Drive", verb=self.verb)

    def encode(self, verbs: Mapping[str, Verb[Any, Any]], into: pb.DriveAnswer) -> str:
        """Fill in the answer, and return the name of its gRPC status code."""
        into.id = self.message.id
        if self.timed_out:
            into.failure.code = errors.number_of(_OUT_OF_TIME)
            into.failure.message = f"No answer within {self.timeout:g} s, the timeout of the call."
            return _OUT_OF_TIME.name
        if self.error is None:
            try:
                verbs[self.verb].encode(into, self.result)
            except Exception as error:  # noqa: BLE001 - see fail
                self.fail(error)
        return "OK" if self.error is None else _put_error(into, self.error)


def _timeout(message: pb.DriveCall) -> float:
    """Return the call's own timeout in seconds, or 0 if it has none. Raises PlacementError INVALID_FIELD."""
    if not message.HasField("timeout"):
        return 0.0
    check = Violations()
    return check.result_or_raise(fields.seconds(message.timeout, "timeout", check, most=MAX_TIMEOUT))


def _put_error(into: pb.DriveAnswer, error: PlacementError) -> str:
    """Fill in a failed answer, and return the name of its gRPC status code."""
    status = errors.message_of(error)
    into.failure.code = status.code
    into.failure.reason = error.reason.value
    into.failure.message = status.message
    into.failure.metadata.update(errors.sent_metadata(error.reason, error.metadata))
    into.status_details = status.SerializeToString()
    return errors.TABLE[error.reason].code.name
