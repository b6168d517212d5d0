"""Polls a real API server until an object or an Event is as the test expects."""

import asyncio

from testkit.cluster.api import JSON, Api, path_of


async def eventually(api, path, holds):
    """Return the object at `path` once it satisfies `holds`."""
    async with asyncio.timeout(120):
        while not holds(found := await api.send("GET", path)):
            await asyncio.sleep(0.05)
    return found


def bound(pods):
    """Return the names of the Pods that are bound, and neither finished nor terminating."""
    live = [pod for pod in pods["items"] if pod["status"]["phase"] == "Pending" and pod["spec"].get("nodeName")]
    return [pod["metadata"]["name"] for pod in live if "deletionTimestamp" not in pod["metadata"]]


async def events_of(api: Api, namespace: str) -> list[JSON]:
    found: list[JSON] = (await api.send("GET", path_of("Event.events.k8s.io", namespace)))["items"]
    return found


async def until_told(api: Api, namespace: str, name: str, reason: str) -> dict[tuple[str, str], JSON]:
    """Wait for an Event, then return the first Event of each object name and reason. Fail if a note repeats."""
    async with asyncio.timeout(60):
        while True:
            events = await events_of(api, namespace)
            events.sort(key=lambda each: each["eventTime"], reverse=True)
            told = {(each["regarding"]["name"], each["reason"]): each for each in events}
            if (name, reason) in told:
                assert len({(each["regarding"]["name"], each["note"]) for each in events}) == len(events)
                return told
            await asyncio.sleep(0.05)
