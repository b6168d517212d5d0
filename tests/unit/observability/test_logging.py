"""Log lines have the same keys in JSON and in text."""

import asyncio
import io
import json
import logging
import re
import socket
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any
from unittest.mock import Mock

import pytest
import structlog
import uvloop
from grpc._cython import cygrpc

from berth.io_log import IO_LOG
from berth_server.observability.log_setup import LogFormat, audit_log, configure_logging, log_loop_error


class _Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture(autouse=True)
def restored() -> Iterator[None]:
    """Restore the logging configuration after the test."""
    root = logging.getLogger()
    handlers, level = root.handlers[:], root.level
    yield
    structlog.reset_defaults()
    root.handlers[:] = handlers
    root.setLevel(level)
    IO_LOG.setLevel(logging.NOTSET)


def _lines(stream: io.StringIO) -> list[dict[str, Any]]:
    return [json.loads(line) for line in stream.getvalue().splitlines()]


def test_a_line_is_json_with_the_keys_in_order() -> None:
    """The keys are ts, level and msg, followed by the event's fields, on one line."""
    stream = io.StringIO()
    configure_logging("json", stream=stream)
    structlog.get_logger().warning("watch restarted", reason="gone", generation=7)
    (line,) = _lines(stream)
    assert list(line)[:3] == ["ts", "level", "msg"]
    assert datetime.fromisoformat(line.pop("ts")).tzinfo == UTC
    assert line == {"level": "warning", "msg": "watch restarted", "reason": "gone", "generation": 7}


@dataclass
class _Login:
    user: str
    token: str = field(repr=False)


@pytest.mark.parametrize(
    ("value", "want"),
    [
        pytest.param('a"\n\x1b', 'a"\n\x1b', id="quotes and controls"),
        pytest.param("\xe9\u2028", "\xe9\u2028", id="beyond ASCII"),
        pytest.param("\udcff", "\udcff", id="undecodable file name"),
        pytest.param(type("Name", (str,), {})("a"), "a", id="subclass of str"),
        pytest.param([1, None], [1, None], id="list"),
        pytest.param(_Login("me", "swordfish"), "_Login(user='me')", id="object"),
    ],
)
def test_any_value_gives_one_line_of_ascii(value: object, want: object) -> None:
    """An object is logged only by its repr."""
    stream = io.StringIO()
    configure_logging("json", stream=stream)
    structlog.get_logger().info("call", value=value)
    assert stream.getvalue().isascii()
    assert [line["value"] for line in _lines(stream)] == [want]


def test_an_exception_is_one_line() -> None:
    """The traceback is a field, so each event stays on one line."""
    stream = io.StringIO()
    configure_logging("json", stream=stream)
    structlog.get_logger().error("cycle failed", exc_info=ValueError("swordfish"))
    (line,) = _lines(stream)
    assert "ValueError: swordfish" in line["exception"]


def test_lines_of_libraries_have_the_same_form() -> None:
    """Warnings and errors from libraries such as grpc use the same format. Lower levels are dropped."""
    stream = io.StringIO()
    configure_logging("json", stream=stream)
    logging.getLogger("grpc").info("chatter")
    logging.getLogger("grpc").warning("lost %s", "connection")
    (line,) = _lines(stream)
    assert (line["level"], line["msg"]) == ("warning", "lost connection")


@pytest.mark.parametrize(
    ("level", "want"),
    [pytest.param("debug", ["a", "request", "b", "c"], id="debug"), pytest.param("warning", ["c"], id="warning")],
)
def test_drops_what_is_below_the_level(level: str, want: list[str]) -> None:
    stream = io.StringIO()
    configure_logging("json", stream=stream, level=level)
    log = structlog.get_logger()
    log.debug("a")
    IO_LOG.debug("request")
    logging.getLogger("aiohttp").debug("a library may log headers")
    log.info("b")
    log.warning("c")
    assert [line["msg"] for line in _lines(stream)] == want


@pytest.mark.parametrize(
    ("log_format", "stream", "want_json"),
    [
        pytest.param(None, io.StringIO(), True, id="a-pipe"),
        pytest.param(None, _Terminal(), False, id="a-terminal"),
        pytest.param("text", io.StringIO(), False, id="text-by-wish"),
        pytest.param("json", _Terminal(), True, id="json-by-wish"),
    ],
)
def test_text_for_people_and_json_for_machines(
    log_format: LogFormat | None,
    stream: io.StringIO,
    want_json: bool,  # noqa: FBT001
) -> None:
    """A terminal gets text and any other stream gets JSON, unless a format is set."""
    configure_logging(log_format, stream=stream)
    structlog.get_logger().info("hello", who="you")
    written = stream.getvalue()
    assert written.startswith("{") is want_json
    assert "hello" in written
    assert written.count("\n") == 1


@pytest.mark.parametrize(
    ("stream", "no_color", "want"),
    [
        pytest.param(_Terminal(), "", True, id="terminal"),
        pytest.param(_Terminal(), "1", False, id="no-color"),
        pytest.param(io.StringIO(), "", False, id="pipe"),
    ],
)
def test_colours_on_a_terminal_only(
    monkeypatch: pytest.MonkeyPatch,
    stream: io.StringIO,
    no_color: str,
    want: bool,  # noqa: FBT001
) -> None:
    """Escape codes never reach a file, and NO_COLOR is honoured."""
    monkeypatch.setenv("NO_COLOR", no_color)
    configure_logging("text", stream=stream)
    structlog.get_logger().info("hello", who="you")
    assert ("\x1b[" in stream.getvalue()) is want


def test_loggers_made_before_follow_the_configuration() -> None:
    """Modules make their loggers on import, before anything is configured."""
    log = structlog.get_logger()
    stream = io.StringIO()
    configure_logging("json", stream=stream)
    log.info("hello")
    second = io.StringIO()
    configure_logging("json", stream=second)
    log.info("again")
    assert [line["msg"] for line in _lines(stream)] == ["hello"]
    assert [line["msg"] for line in _lines(second)] == ["again"]


@pytest.mark.parametrize("log_format", ["json", "text"])
def test_a_line_names_the_trace_that_goes_on(log_format: LogFormat) -> None:
    """Lines from libraries get the trace id too. Outside a trace, the key is absent."""
    stream, trace = io.StringIO(), ""
    configure_logging(log_format, stream=stream, trace_id=lambda: trace)
    structlog.get_logger().info("before")
    trace = "0af7651916cd43dd8448eb211c80319c"
    structlog.get_logger().info("inside", run_uid="u")
    logging.getLogger("grpc").warning("lost connection")
    assert ["trace_id" in line for line in stream.getvalue().splitlines()] == [False, True, True]
    assert stream.getvalue().count(trace) == 2
    if log_format == "json":
        assert list(_lines(stream)[1]) == ["ts", "level", "msg", "run_uid", "trace_id"]


@pytest.mark.parametrize("log_format", ["json", "text"])
async def test_the_audit_lines_of_one_step_share_one_write(log_format):
    stream = Mock(wraps=io.StringIO())
    configure_logging(log_format, stream=stream)
    log, steps = audit_log(), [["first", "second", "third"], [], ["fourth"]]
    for verbs in steps:
        for verb in verbs:
            log.info("call", verb=verb)
        await asyncio.sleep(0)
    written = [call.args[0] for call in stream.write.call_args_list]
    assert [re.findall(r"verb\W+(\w+).*\n", text) for text in written] == [verbs for verbs in steps if verbs]
    assert stream.flush.call_count == len(written)


def test_the_audit_line_of_the_last_step_is_written():
    stream = io.StringIO()
    configure_logging("json", stream=stream)

    async def last_step():
        audit_log().info("call", verb="bind")

    uvloop.run(last_step())
    assert [line["verb"] for line in _lines(stream)] == ["bind"]


@pytest.mark.parametrize("names", [(), ("audit",), ("my", "plugin")], ids=["no name", "audit", "two arguments"])
def test_the_logger_of_a_plugin_writes_at_once(names):
    stream = io.StringIO()
    configure_logging("json", stream=stream)
    structlog.get_logger(*names).warning("slow")
    assert [line["msg"] for line in _lines(stream)] == ["slow"]


async def _write_after_close(*, cancelled):
    """Return the context of uvloop's own error for a write to a closed transport."""
    loop, (ours, theirs), made = asyncio.get_running_loop(), socket.socketpair(), []

    class Protocol(asyncio.Protocol):
        def connection_made(self, transport):
            made.append(transport)
            if cancelled:
                connecting.cancel()

    with theirs:
        connecting = asyncio.create_task(loop.create_connection(Protocol, sock=ours))
        await asyncio.wait([connecting])
        made[0].abort()
        await asyncio.sleep(0)
        with pytest.raises(RuntimeError) as raised:
            made[0].write(b"late")
    return {"exception": raised.value, "transport": made[0]}


@pytest.mark.parametrize("cancelled", [pytest.param(False, id="aborted"), pytest.param(True, id="cancelled")])
@pytest.mark.parametrize(
    ("change", "want_logged"),
    [
        pytest.param(lambda context: context, False, id="closed"),
        pytest.param(lambda context: {**context, "exception": RuntimeError("other")}, True, id="a bug"),
        pytest.param(lambda context: {"exception": context["exception"]}, True, id="no connection"),
    ],
)
def test_a_write_to_a_closed_connection_is_no_error(cancelled, change, want_logged):
    loop = Mock()
    log_loop_error(loop, change(uvloop.run(_write_after_close(cancelled=cancelled))))
    assert loop.default_exception_handler.called is want_logged


@pytest.mark.parametrize(
    ("error", "lines"),
    [
        pytest.param(cygrpc.ExecuteBatchError(), 0, id="the-client-has-left"),
        pytest.param(cygrpc.InternalError(), 1, id="a-fault-of-grpc"),
        pytest.param(ValueError(), 1, id="a-bug"),
        pytest.param(None, 1, id="no-exception"),
    ],
)
def test_an_undelivered_response_is_no_error_of_the_server(error, lines):
    stream = io.StringIO()
    configure_logging("json", stream=stream)
    logging.getLogger(cygrpc.__name__).error("raised by a method", exc_info=error)
    assert len(_lines(stream)) == lines
