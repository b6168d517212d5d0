"""The error for each status code of the API server, and for requests that get no valid response."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
import yaml

from berth_server.api.ports import (
    ConflictError,
    GoneError,
    KubeError,
    NotFoundError,
    OutcomeUnknownError,
    RefusedError,
    ThrottledError,
)
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.credentials import Source
from berth_server.kube.client.errors import UnavailableError, read_failure, status_of, write_failure

REFUSED = (400, 401, 403, 405, 413, 415, 422)

TOKEN, PASSWORD = "the-token", "the-password"
GARBAGE = b"garbage\r\n\r\n"
DENIED = b"HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n"


def body(**fields: Any) -> bytes:
    """Return a Status as the API server writes it."""
    return json.dumps({"kind": "Status", "apiVersion": "v1", "status": "Failure", **fields}).encode()


@pytest.mark.parametrize(
    ("code", "want"),
    [
        *[pytest.param(code, RefusedError, id=str(code)) for code in REFUSED],
        pytest.param(404, NotFoundError, id="404"),
        pytest.param(409, ConflictError, id="409"),
        pytest.param(429, ThrottledError, id="429"),
        *[
            pytest.param(code, OutcomeUnknownError, id=str(code))
            for code in (302, 402, 406, 408, 410, 418, 499, 500, 502, 503, 504, 599)
        ],
    ],
)
def test_a_write_that_failed(code: int, want: type[KubeError]) -> None:
    """Only a fixed list of codes proves that nothing was written. After any other code the outcome is unknown."""
    failure = write_failure(code, body(code=code, reason="Why", message="because"))
    assert type(failure) is want
    assert "because" in str(failure)


@pytest.mark.parametrize(
    ("code", "want"),
    [
        *[pytest.param(code, RefusedError, id=str(code)) for code in REFUSED],
        pytest.param(404, NotFoundError, id="404"),
        pytest.param(410, GoneError, id="410"),
        *[pytest.param(code, UnavailableError, id=str(code)) for code in (302, 406, 429, 500, 502, 503, 504)],
    ],
)
def test_a_read_that_failed(code: int, want: type[KubeError]) -> None:
    """A failed read is retryable, unless it was refused, the object was not found or the version has expired."""
    assert type(read_failure(code, body(code=code))) is want


@pytest.mark.parametrize(
    ("header", "details", "want"),
    [
        pytest.param(None, None, 1.0, id="neither"),
        pytest.param("7", None, 7.0, id="header"),
        pytest.param(None, {"retryAfterSeconds": 3}, 3.0, id="body"),
        pytest.param("2", {"retryAfterSeconds": 5}, 5.0, id="the longer"),
        pytest.param("86400", None, 60.0, id="too long"),
        pytest.param("Wed, 21 Oct 2026 07:28:00 GMT", None, 1.0, id="a date"),
        pytest.param("-5", {"retryAfterSeconds": -5}, 1.0, id="negative"),
        pytest.param("²", None, 1.0, id="no digit"),
    ],
)
def test_how_long_to_wait(header: str | None, details: dict[str, int] | None, want: float) -> None:
    """The delay is the longer of Retry-After and `retryAfterSeconds`, capped at a minute."""
    failure = write_failure(429, body(code=429, details=details), header)
    assert isinstance(failure, ThrottledError)
    assert failure.retry_after == want


@pytest.mark.parametrize("data", [b"", b"upstream timed out", b"[]", b'{"code": "x"}', b"{" * 9999])
def test_a_body_that_is_no_status(data: bytes) -> None:
    """A proxy may send any body, so the HTTP status code decides."""
    assert status_of(data).code is None
    assert isinstance(write_failure(504, data), OutcomeUnknownError)


@asynccontextmanager
async def saying(answer: bytes) -> AsyncIterator[int]:
    """Run a server that sends `answer` on each connection and closes it. Yield its port."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(65536)
        writer.write(answer)
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with server:
        yield server.sockets[0].getsockname()[1]


@pytest.mark.one_in(5)
@pytest.mark.parametrize(
    ("answer", "cluster", "want_type", "want"),
    [
        pytest.param(
            GARBAGE,
            lambda port: {"server": f"http://127.0.0.1:{port}"},
            UnavailableError,
            "the answer of http://127.0.0.1:{port} is not HTTP: ",
            id="no HTTP",
        ),
        pytest.param(
            b"",
            lambda port: {"server": f"http://127.0.0.1:{port}"},
            UnavailableError,
            "the connection to http://127.0.0.1:{port} was lost: ServerDisconnectedError",
            id="no answer",
        ),
        pytest.param(
            GARBAGE,
            lambda port: {"server": f"https://127.0.0.1:{port}"},
            RefusedError,
            "no connection to https://127.0.0.1:{port}: [SSL",
            id="no TLS",
        ),
        pytest.param(
            b"",
            lambda port: {"server": "https://127.0.0.1:1"},
            RefusedError,
            "no connection to https://127.0.0.1:1: Connect call failed",
            id="nobody listens",
        ),
        pytest.param(
            DENIED,
            lambda port: {"server": "https://api.example", "proxy-url": f"http://u:{PASSWORD}@127.0.0.1:{port}"},
            RefusedError,
            "no connection to https://api.example: the proxy 127.0.0.1:{port} answers 407 Proxy Authentication Req",
            id="the proxy denies",
        ),
        pytest.param(
            GARBAGE,
            lambda port: {"server": "https://api.example", "proxy-url": f"http://u:{PASSWORD}@127.0.0.1:{port}"},
            UnavailableError,
            "the answer of https://api.example is not HTTP: ",
            id="the proxy speaks no HTTP",
        ),
        pytest.param(
            b"",
            lambda port: {"server": "https://api.example", "proxy-url": f"http://u:{PASSWORD}@127.0.0.1:1"},
            RefusedError,
            "no connection to https://api.example: the proxy 127.0.0.1:1 can't be reached: Connect call failed",
            id="no proxy",
        ),
    ],
)
@pytest.mark.parametrize("method", ["GET", "POST"])
async def test_no_answer(tmp_path, method, answer, cluster, want_type, want):
    """The error shows whether the request may have been sent, and contains no credentials."""
    async with saying(answer) as port:
        content = {
            "current-context": "c",
            "clusters": [{"name": "c", "cluster": cluster(port)}],
            "users": [{"name": "c", "user": {"token": TOKEN}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
        }
        path = tmp_path / "config"
        path.write_text(yaml.safe_dump(content))
        async with Connection(Source(str(path)), "berth-tests") as connection:
            with pytest.raises(want_type) as raised:
                await connection.request(method, "/version")
    said = str(raised.value)
    assert said.startswith(want.format(port=port))
    assert TOKEN not in said
    assert PASSWORD not in said
    assert "dTp0aGUtcGFzc3dvcmQ=" not in said, "user and password as a header"
