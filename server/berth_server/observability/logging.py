"""Log lines: JSON for machines, text for people, both with the same keys. Called once by the composition root.

Lines of libraries (grpc, asyncio) go the same way. No line may carry a token or a dump of labels.
"""

import json
import logging
import os
import sys
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any, Literal, Protocol, TextIO

import msgspec
import structlog
from structlog.typing import EventDict, Processor, WrappedLogger

LogFormat = Literal["json", "text"]


class Log(Protocol):
    """A structured logger: the methods of structlog's that the server uses."""

    def info(self, event: str, **values: Any) -> Any:
        """Log normal operation."""

    def warning(self, event: str, **values: Any) -> Any:
        """Log a problem that is temporary, or that an operator can fix."""

    def error(self, event: str, **values: Any) -> Any:
        """Log a failure."""

    def exception(self, event: str, **values: Any) -> Any:
        """Log a bug, with the exception that is being handled."""


def configure_logging(
    log_format: LogFormat | None = None,
    *,
    stream: TextIO | None = None,
    level: str = "info",
    trace_id: Callable[[], str] | None = None,
) -> None:
    """Send all log lines to `stream` (default: stdout), as `log_format`, or by default text on a terminal, else JSON.

    Keys come in the order ts (RFC 3339, UTC), level, msg, then what the caller bound. `trace_id` tells the trace that a
    line belongs to, empty for none. Calling again replaces all.
    """
    stream = stream or sys.stdout
    threshold = logging.getLevelNamesMapping()[level.upper()]
    text = stream.isatty() if log_format is None else log_format == "text"
    shared: list[Processor] = [] if trace_id is None else [_with_trace(trace_id)]
    tail = _text_tail(stream) if text else [_as_json]
    structlog.configure(
        processors=[*shared, *tail],
        wrapper_class=structlog.make_filtering_bound_logger(threshold),
        logger_factory=structlog.WriteLoggerFactory(stream),
        cache_logger_on_first_use=False,  # loggers of modules are made before this call
    )
    handler = logging.StreamHandler(stream)
    handler.setFormatter(
        structlog.stdlib.ProcessorFormatter(
            foreign_pre_chain=shared,
            processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, *tail],
        )
    )
    root = logging.getLogger()
    root.handlers[:] = [handler]
    # Libraries tell at info what only their authors need.
    root.setLevel(max(threshold, logging.WARNING))


def _as_json(logger: WrappedLogger, method: str, event: EventDict) -> str:
    """One processor in place of structlog's five: every Plan of an outside caller writes a line."""
    if "exc_info" in event:
        event = structlog.processors.format_exc_info(logger, method, event)
    now = msgspec.to_builtins(datetime.now(UTC))
    line = {"ts": now, "level": "error" if method == "exception" else method, "msg": event.pop("event"), **event}
    # msgspec is faster, but it escapes less, and would spell out the fields that an object's repr hides.
    try:
        if "".join(line.values()).isascii():
            return msgspec.json.encode(line).decode()
    except TypeError:
        pass  # some value is not a plain string
    return json.dumps(line, default=repr, separators=(",", ":"))


def _text_tail(stream: TextIO) -> list[Processor]:
    colors = stream.isatty() and not os.environ.get("NO_COLOR")
    renderer = structlog.dev.ConsoleRenderer(
        colors=colors,
        event_key="msg",
        timestamp_key="ts",
        pad_event_to=0,
        exception_formatter=structlog.dev.plain_traceback,
    )
    stamper = structlog.processors.TimeStamper(fmt="iso", utc=True, key="ts")
    return [structlog.processors.add_log_level, stamper, structlog.processors.EventRenamer("msg"), renderer]


def _with_trace(trace_id: Callable[[], str]) -> Processor:
    def add(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
        found = trace_id()
        if found:
            event["trace_id"] = found
        return event

    return add
