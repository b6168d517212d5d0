"""Misbehaving HTTP/2 clients that leave connections idle or send a message byte by byte."""

import asyncio
import resource
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_DATA, _HEADERS, _SETTINGS = 0, 1, 4
_END_STREAM, _ACK, _END_HEADERS = 1, 1, 4


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    """Return one frame of HTTP/2 (RFC 9113)."""
    return struct.pack(">I", len(payload))[1:] + struct.pack(">BBI", kind, flags, stream) + payload


def greeting() -> bytes:
    """Return the client's connection preface, with its SETTINGS frame and acknowledgement."""
    return PREFACE + frame(_SETTINGS, 0, 0, b"") + frame(_SETTINGS, _ACK, 0, b"")


def begun_call(path: str, announced: int, sent: bytes) -> bytes:
    """Return the start of a call whose message declares `announced` bytes but contains only `sent` so far."""
    fields = {":method": "POST", ":scheme": "http", ":path": path, ":authority": "berth"}
    fields |= {"content-type": "application/grpc", "te": "trailers"}  # codespell:ignore te
    headers = b"".join(_literal(name, value) for name, value in fields.items())
    message = struct.pack(">BI", 0, announced) + sent
    return frame(_HEADERS, _END_HEADERS, 1, headers) + frame(_DATA, 0, 1, message)


def continued_call(sent: bytes, *, last: bool) -> bytes:
    """Return more bytes of the message of `begun_call`."""
    return frame(_DATA, _END_STREAM if last else 0, 1, sent)


def _literal(name: str, value: str) -> bytes:
    """Encode a literal HPACK field, neither indexed nor compressed (RFC 7541, 6.2.2)."""
    assert max(len(name), len(value)) < 127
    return b"\x00" + bytes([len(name)]) + name.encode() + bytes([len(value)]) + value.encode()


async def connected(port: int, first: bytes) -> asyncio.StreamWriter:
    """Open a connection and send `first`."""
    _, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(first)
    await writer.drain()
    return writer


@contextmanager
def many_files(wanted: int) -> Iterator[None]:
    """Raise the soft limit on open files to `wanted`, or as far as the hard limit allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(wanted, hard)), hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
