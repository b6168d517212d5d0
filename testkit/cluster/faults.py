"""Network and API server faults that the proxy can inject into one request. For watches, see `watch_faults`."""

import asyncio
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus
from random import Random
from typing import Final

from testkit.cluster.berth import PATIENCE
from testkit.cluster.proxy import Exchange, Fault, passing


def breaking_objects(piece: bytes) -> bytes:
    """Corrupt every object's creationTimestamp, so that decoding fails but its identity is still readable."""
    return re.sub(rb'("creationTimestamp":)("[^"]*")', lambda found: found[1] + b"7".ljust(len(found[2])), piece)


async def passing_broken_objects(exchange: Exchange) -> None:
    """Forward the request, and corrupt the objects in the response."""
    exchange.rewrite = breaking_objects
    await passing(exchange)


async def resetting(exchange: Exchange) -> None:
    """Break the connection before anything reaches the server."""
    exchange.reset()


def answering(code: int, body: object, *, retry_after: str = "") -> Fault:
    """Return a fault that responds without contacting the server."""

    async def answer(exchange: Exchange) -> None:
        await exchange.reply(code, body, retry_after=retry_after)

    return answer


def failing(code: int, *, retry_after: str = "") -> Fault:
    """Return a fault that responds with a Status of that code, without contacting the server."""
    reason = HTTPStatus(code).phrase.replace(" ", "")
    status = {"kind": "Status", "code": code, "reason": reason, "message": "the proxy says so"}
    return answering(code, status, retry_after=retry_after)


def landing(then: Fault) -> Fault:
    """Return a fault that lets the server apply the request, drops the response, and then runs `then`."""

    async def land(exchange: Exchange) -> None:
        await exchange.send()
        await exchange.answer()
        exchange.close()
        await then(exchange)

    return land


def delaying(seconds: float) -> Fault:
    """Return a fault that forwards the request after a delay."""

    async def delay(exchange: Exchange) -> None:
        await asyncio.sleep(seconds)
        await passing(exchange)

    return delay


def landing_late(seconds: float) -> Fault:
    """Return a fault that resets the client at once and sends the last byte later, to race with the invalidation."""

    async def land(exchange: Exchange) -> None:
        await exchange.send(withheld=1)
        exchange.client.transport.abort()
        await asyncio.sleep(seconds)
        await exchange.send_rest()
        await exchange.answer()

    return land


async def cutting_the_request(exchange: Exchange) -> None:
    """Break both connections before the server has the last byte."""
    await exchange.send(withheld=1)
    await asyncio.sleep(0.01)  # the buffered bytes are sent in a later iteration of the event loop
    exchange.reset()


async def cutting_the_answer(exchange: Exchange) -> None:
    """Let the server act, and close the connection in the middle of its answer's body."""
    await exchange.send()
    exchange.client.write((await exchange.answer())[:-20])


def listing_as_of(version: int) -> Fault:
    """Return a fault that serves a list as an API server would whose cache is still at that version."""

    async def list_old(exchange: Exchange) -> None:
        query = f"?resourceVersion={version}&resourceVersionMatch=Exact&".encode()
        exchange.request = replace(exchange.request, head=exchange.request.head.replace(b"?", query, 1))
        await passing(exchange)

    return list_old


async def hanging(_exchange: Exchange) -> None:
    """Never respond."""
    await asyncio.Event().wait()


class HeldRequest:
    """A fault that withholds the last byte until it is released; the client gets no answer."""

    def __init__(self) -> None:
        self._reached = asyncio.Event()
        self._released = asyncio.Event()
        self._answer: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    async def __call__(self, exchange: Exchange) -> None:
        await exchange.send(withheld=1)
        reading = asyncio.create_task(exchange.answer())
        self._reached.set()
        await self._released.wait()
        with suppress(OSError):
            await exchange.send_rest()
        self._answer.set_result(await reading)

    async def reached(self) -> None:
        """Wait until all but the last byte has been sent to the server."""
        await asyncio.wait_for(self._reached.wait(), PATIENCE)

    async def release(self) -> int:
        """Send the last byte; return the code of the server's answer."""
        self._released.set()
        answer = await asyncio.wait_for(self._answer, PATIENCE)
        return int(answer.split(b" ", 2)[1])


LANDED: Final[Mapping[str, Fault]] = {
    "reset after the server acted": landing(resetting),
    "answer cut short": cutting_the_answer,
    "500 that landed": landing(failing(500)),
    "504 that landed": landing(failing(504)),
    # A mesh or load balancer retries, and the retry conflicts with the version that the first request wrote.
    "409 after its own success": landing(passing),
}
LOST: Final[Mapping[str, Fault]] = {
    "reset": resetting,
    "request cut short": cutting_the_request,
    "500": answering(500, "proxy error"),
    "503": failing(503, retry_after="1"),
    "504": failing(504),
}
REFUSED: Final[Mapping[str, Fault]] = {
    **{str(code): failing(code) for code in (403, 409, 422)},
    "429": failing(429, retry_after="1"),
}
SLOW: Final[Mapping[str, Fault]] = {
    "delayed": delaying(0.3),
    "last byte a little late": landing_late(0.001),
    "last byte late": landing_late(0.3),
}
WRITE_FAULTS: Final = {**LANDED, **LOST, **REFUSED, **SLOW}


class Shuffled:
    """A fault that injects one of `faults` into a `share` of the requests, in a seeded random order.

    Each fault is used once before any repeats. `done` lists the names of those injected so far.
    """

    def __init__(self, faults: Mapping[str, Fault], seed: int, share: float) -> None:
        self.done: list[str] = []
        self.share = share
        self._faults = faults
        self._random = Random(seed)
        self._deck: list[str] = []

    async def __call__(self, exchange: Exchange) -> None:
        if self._random.random() >= self.share:
            await passing(exchange)
            return
        self._deck = self._deck or self._random.sample(list(self._faults), len(self._faults))
        self.done.append(self._deck.pop())
        await self._faults[self.done[-1]](exchange)
