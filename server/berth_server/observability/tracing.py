"""Optional tracing with OpenTelemetry. It needs the `otel` extra and `--traces otlp`.

Trace context is read from gRPC metadata and sent with requests to the API server, in the W3C format. Spans must not
contain labels, namespaces or resource names. Exception messages may contain these, so spans omit the messages. The UID
of a Run is allowed: unlike a metric label, a span attribute does not create a series for each value.
"""

import logging
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import TYPE_CHECKING, Any, Final, Protocol

from typing_extensions import override

from berth.extras import missing

if TYPE_CHECKING:
    from opentelemetry.sdk.trace import SpanProcessor

SERVICE_NAME: Final = "berth"
_NOTHING: Final = nullcontext()


class Tracer(Protocol):
    """Opens spans. A span that is opened inside another span is its child."""

    def span(self, name: str, *, default_parent: object = None, **attributes: str) -> AbstractContextManager[object]:
        """Return a context manager for a span. It yields a value that a later span can pass as `default_parent`.

        `default_parent` applies only if no span is open and the caller sent no trace context. An Exception that
        propagates out of the span marks it as failed, unless its attribute `is_wait` is true.
        """
        ...

    def failed(self, error: Exception) -> None:
        """Mark the current span as failed, for an error that is caught inside it."""
        ...

    def annotate(self, key: str, value: str) -> None:
        """Set an attribute on the current span, if there is one."""
        ...


class NoTracer(Tracer):
    """A Tracer that does nothing."""

    @override
    def span(self, name: str, *, default_parent: object = None, **attributes: str) -> AbstractContextManager[object]:
        return _NOTHING

    @override
    def failed(self, error: Exception) -> None:
        pass

    @override
    def annotate(self, key: str, value: str) -> None:
        pass


class TracingError(Exception):
    """Tracing is enabled but unavailable. The message is one sentence for the operator."""


class OtelTracer(Tracer):
    """A Tracer on the OpenTelemetry SDK. `otlp_tracer` creates it; tests pass an in-memory exporter."""

    def __init__(self, processor: "SpanProcessor") -> None:
        # The SDK is optional, so import it only when tracing is on.
        from opentelemetry import context, trace  # noqa: PLC0415
        from opentelemetry.sdk.resources import Resource  # noqa: PLC0415
        from opentelemetry.sdk.trace import TracerProvider  # noqa: PLC0415
        from opentelemetry.trace.propagation import tracecontext  # noqa: PLC0415

        # Resource.create also reads OTEL_SERVICE_NAME and OTEL_RESOURCE_ATTRIBUTES.
        self._provider = TracerProvider(resource=Resource.create({"service.name": SERVICE_NAME}))
        self._provider.add_span_processor(processor)
        self._tracer = self._provider.get_tracer("berth_server")

        # Keep what the other methods need from these imports.
        self._attach_context = context.attach
        self._detach_context = context.detach
        self._current_context = context.get_current
        self._current_span = trace.get_current_span
        self._error_status = trace.StatusCode.ERROR
        self._w3c = tracecontext.TraceContextTextMapPropagator()

        # These loggers would log every malformed header, including text that the caller controls.
        for name in (tracecontext.__name__, trace.TraceState.__module__):
            logging.getLogger(name).setLevel(logging.ERROR)

    @contextmanager
    @override
    def span(self, name: str, *, default_parent: Any = None, **attributes: str) -> Iterator[object]:
        # Inside a trace, None makes the current span the parent.
        parent = None if self.trace_id() else default_parent
        with self._tracer.start_as_current_span(
            name, context=parent, attributes=attributes, record_exception=False, set_status_on_exception=False
        ):
            try:
                yield self._current_context()
            except Exception as error:
                if not getattr(error, "is_wait", False):
                    self.failed(error)
                raise

    @override
    def failed(self, error: Exception) -> None:
        self._current_span().set_status(self._error_status, type(error).__name__)

    @override
    def annotate(self, key: str, value: str) -> None:
        self._current_span().set_attribute(key, value)

    @contextmanager
    def join(self, metadata: Iterable[tuple[str, str | bytes]]) -> Iterator[None]:
        """Add the spans that are opened inside this block to the trace in the caller's metadata.

        If the metadata has no valid trace context, each span starts a new trace.
        """
        callers_context = self._w3c.extract(_as_http_headers(metadata))
        token = self._attach_context(callers_context)
        try:
            yield
        finally:
            self._detach_context(token)

    def headers(self) -> Mapping[str, str]:
        """Return the headers that propagate the current span, or no headers if this process has no open span."""
        carrier: dict[str, str] = {}
        # Do not forward the context that the gRPC caller sent: work done during the call may be unrelated to the call.
        if not self._current_span().get_span_context().is_remote:
            self._w3c.inject(carrier)
        return carrier

    def trace_id(self) -> str:
        """Return the ID of the current trace in W3C format, or an empty string if there is none."""
        context = self._current_span().get_span_context()
        return f"{context.trace_id:032x}" if context.is_valid else ""

    def close(self) -> None:
        """Export the remaining spans and shut down."""
        self._provider.shutdown()


def _as_http_headers(metadata: Iterable[tuple[str, str | bytes]]) -> dict[str, str]:
    """Convert gRPC metadata to headers, without its binary values."""
    headers: dict[str, str] = {}
    for key, value in metadata:
        if not isinstance(value, str):
            continue
        if key in headers:
            headers[key] += f",{value}"  # repeated keys form one comma-separated list (RFC 9110, section 5.3)
        else:
            headers[key] = value
    return headers


def otlp_tracer() -> OtelTracer:
    """Return a tracer that exports by OTLP over gRPC to OTEL_EXPORTER_OTLP_ENDPOINT. Raises TracingError."""
    try:
        from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter  # noqa: PLC0415
        from opentelemetry.sdk.trace.export import BatchSpanProcessor  # noqa: PLC0415
    except ImportError as error:
        raise TracingError(f"{missing('--traces otlp', 'otel')} ({error})") from None
    return OtelTracer(BatchSpanProcessor(OTLPSpanExporter()))
