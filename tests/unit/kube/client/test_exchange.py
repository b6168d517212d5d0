"""Writes as bytes on the wire: they look like reads, are sent once, and share their connections."""

import asyncio
from contextlib import asynccontextmanager, suppress

import pytest
import yaml

from berth_server.kube.client.connection import Connection
from berth_server.kube.client.credentials import Source
from berth_server.kube.client.errors import UnavailableError
from berth_server.kube.client.exchange import Response

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}"
HANG_UP, SILENCE = b"", None


@asynccontextmanager
async def scripted(folder, answers, cluster=lambda port: {"server": f"http://127.0.0.1:{port}"}, user=None):
    """Yield a Connection to a server with these answers, and each request as (its socket, lines, body)."""
    seen, left, handlers = [], iter(answers), []

    async def serve(reader, writer):
        handlers.append(asyncio.current_task())
        number = len(handlers)
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            while lines := (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n"):
                size = sum(int(line.split()[1]) for line in lines if line.startswith("Content-Length"))
                seen.append((number, lines, await reader.readexactly(size)))
                if (answer := next(left)) is not SILENCE:
                    writer.write(answer)
                    if answer == HANG_UP or b"Connection: close" in answer:
                        break
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        content = {
            "current-context": "c",
            "clusters": [{"name": "c", "cluster": cluster(server.sockets[0].getsockname()[1])}],
            "users": [{"name": "c", "user": user or {"token": "secret"}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
        }
        (folder / "config").write_text(yaml.safe_dump(content))
        async with Connection(Source(str(folder / "config")), "berth-tests") as connection:
            yield connection, seen
        await asyncio.gather(*handlers)


@pytest.mark.parametrize(
    ("cluster", "user", "target", "headers"),
    [
        pytest.param(
            lambda port: {"server": f"http://127.0.0.1:{port}"},
            None,
            "/api?a=b+c",
            ["Authorization: Bearer secret"],
            id="plain",
        ),
        pytest.param(
            lambda port: {"server": f"http://127.0.0.1:{port}/k8s/clusters/c%201/"},
            None,
            "/k8s/clusters/c%201/api?a=b+c",
            [],
            id="a path in the server's URL",
        ),
        pytest.param(
            lambda port: {"server": "http://api.example:8080", "proxy-url": f"http://u:p@127.0.0.1:{port}"},
            None,
            "http://api.example:8080/api?a=b+c",
            ["Host: api.example:8080", "Proxy-Authorization: Basic dTpw"],
            id="a proxy without a tunnel",
        ),
        pytest.param(
            lambda port: {"server": f"http://127.0.0.1:{port}"},
            {"token": "secret", "as": "ada", "as-groups": ["one", "two"]},
            "/api?a=b+c",
            ["Impersonate-User: ada", "Impersonate-Group: one", "Impersonate-Group: two"],
            id="repeated headers",
        ),
    ],
)
async def test_a_write_is_addressed_like_a_read(tmp_path, cluster, user, target, headers):
    async with scripted(tmp_path, [OK] * 3, cluster, user) as (connection, seen):
        await connection.request("GET", "/api", params={"a": "b c"})
        for _ in range(2):
            await connection.request("POST", "/api", params={"a": "b c"}, body=b"{}")
    (_, read, _), *writes = seen
    assert read[0] == f"GET {target} HTTP/1.1"
    assert set(headers) <= set(read)
    shared = [line for line in read[1:] if not line.startswith("Accept-Encoding")]
    for _, lines, body in writes:
        assert (lines[0], body) == (f"POST {target} HTTP/1.1", b"{}")
        assert sorted(lines[1:]) == sorted([*shared, "Content-Length: 2"])


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("answer", "want", "connections"),
    [
        pytest.param(OK, Response(200, b"{}"), 1, id="with a length"),
        pytest.param(
            b"HTTP/1.1 201 Created\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n{\r\n1\r\n}\r\n0\r\n\r\n",
            Response(201, b"{}"),
            1,
            id="chunked",
        ),
        pytest.param(b"HTTP/1.1 100 Continue\r\n\r\n" + OK, Response(200, b"{}"), 1, id="after an interim response"),
        pytest.param(
            b"HTTP/1.1 429 Wait\r\nretry-after: 3\r\nDate: today\r\nContent-Length: 0\r\n\r\n",
            Response(429, b"", "3", "today"),
            1,
            id="throttled",
        ),
        pytest.param(
            b"HTTP/1.1 200 OK\r\nContent-Length: 300000\r\n\r\n" + b"x" * 300_000,
            Response(200, b"x" * 300_000),
            1,
            id="larger than the buffer",
        ),
        pytest.param(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{}", Response(200, b"{}"), 2, id="until the end"),
    ],
)
async def test_responses(tmp_path, answer, want, connections):
    """The next write reuses the connection, unless the server ends it."""
    async with scripted(tmp_path, [answer, OK]) as (connection, seen):
        assert await connection.request("POST", "/", body=b"{}") == want
        assert await connection.request("POST", "/", body=b"{}") == Response(200, b"{}")
    assert seen[-1][0] == connections


@pytest.mark.one_in(5)
@pytest.mark.parametrize("method", ["POST", "PATCH", "PUT", "DELETE"])
@pytest.mark.parametrize(
    "answer",
    [
        pytest.param(HANG_UP, id="no response"),
        pytest.param(SILENCE, id="silence"),
        pytest.param(b"garbage\r\n\r\n", id="no HTTP"),
        pytest.param(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\nConnection: close\r\n\r\n{", id="half a body"),
    ],
)
async def test_a_write_of_unknown_outcome_is_not_repeated(tmp_path, method, answer):
    """Nor is its connection used again, because a late response would answer the wrong request."""
    async with scripted(tmp_path, [OK, answer, OK]) as (connection, seen):
        await connection.request(method, "/", body=b"1")
        with pytest.raises(UnavailableError):
            await connection.request(method, "/", body=b"2", seconds=0.2 if answer is SILENCE else 60)
        await connection.request(method, "/", body=b"3")
    assert [(number, body) for number, _, body in seen] == [(1, b"1"), (1, b"2"), (2, b"3")]
