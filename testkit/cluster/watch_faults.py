"""Watch faults for the proxy: they delay, repeat and reorder events and bookmarks, as lagging caches may.

No fault drops an event and continues, or reorders one object's events without repeating the later ones. Kubernetes
guarantees that neither happens, and no client could detect it.
"""

import asyncio
from collections import Counter, deque
from collections.abc import AsyncIterator, Callable
from random import Random
from typing import Any, Final

import msgspec

from testkit.cluster.proxy import Exchange, Fault

Events = list[dict[str, Any]]
Bursts = AsyncIterator[Events]
Distortion = Callable[[Bursts], Bursts]
EXPIRED: Final = {"type": "ERROR", "object": {"kind": "Status", "code": 410, "reason": "Expired"}}


def watching(distortion: Distortion) -> Fault:
    """Return the fault that passes a watch through a distortion. Each burst reaches the client whole."""

    async def watch(exchange: Exchange) -> None:
        await exchange.send()
        bursts = ([msgspec.json.decode(line) for line in lines] async for lines in exchange.bursts())
        async for events in distortion(bursts):
            exchange.client.write(msgspec.json.Encoder().encode_lines(events))
            await exchange.client.drain()

    return watch


class Withheld:
    """A distortion that holds back all events until it is released."""

    def __init__(self) -> None:
        self._released = asyncio.Event()

    async def __call__(self, bursts: Bursts) -> Bursts:
        async for events in bursts:
            await self._released.wait()
            yield events

    def release(self) -> None:
        """End the lag."""
        self._released.set()


class Lagging:
    """A distortion that applies each of FAULTS to a `share` of the bursts, and drops the server's own bookmarks.

    Each watch lags independently, which reorders events across kinds. `done` counts the faults applied.
    """

    FAULTS: Final = ("reordered", "repeated", "old bookmark", "withheld")

    def __init__(self, seed: int, share: float) -> None:
        self.done: Counter[str] = Counter()
        self.share = share
        self._random = Random(seed)

    async def __call__(self, bursts: Bursts) -> Bursts:
        sent: deque[dict[str, Any]] = deque(maxlen=20)
        async for burst in bursts:
            events = [event for event in burst if event["type"] != "BOOKMARK"]
            if any(event["type"] == "ERROR" for event in events):
                yield events
                return
            if (shuffled := self._shuffled(events)) != events and self._does("reordered"):
                events = shuffled
            again = list(sent)[self._random.randrange(len(sent)) :] if sent and self._does("repeated") else []
            bookmarks = [_bookmark(sent[0])] if sent and self._does("old bookmark") else []
            sent.extend(events)
            if self._does("withheld"):
                await asyncio.sleep(self._random.uniform(0, 0.5))
            yield [*again, *events, *bookmarks]

    def _does(self, fault: str) -> bool:
        chosen = self._random.random() < self.share
        self.done[fault] += chosen
        return chosen

    def _shuffled(self, events: Events) -> Events:
        order = {event["object"]["metadata"]["name"]: self._random.random() for event in events}
        return sorted(events, key=lambda event: order[event["object"]["metadata"]["name"]])


def _bookmark(event: dict[str, Any]) -> dict[str, Any]:
    metadata = {"resourceVersion": event["object"]["metadata"]["resourceVersion"]}
    return {"type": "BOOKMARK", "object": {"metadata": metadata}}
