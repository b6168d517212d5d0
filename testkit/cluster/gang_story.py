"""What must happen to a gang of four on a real API server, however it is declared and whoever creates its Pods."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, Protocol

from berth_server.api.ports import ConflictError, NotFoundError
from testkit.cluster.api import JSON, Api
from testkit.cluster.berth import PATIENCE
from testkit.groups.group_objects import RACK

SIZE: Final = 4
GANG: Final = "example.com/gang"
"""The label by which the story finds the members of a gang."""
HIGH: Final = "high"
PRIORITY_CLASS: Final = {"metadata": {"name": HIGH}, "value": 10}
_POOL: Final = "example.com/pool"


class Submitter(Protocol):
    """Creates the objects of a gang."""

    async def submit(self, namespace: str, name: str, template: JSON, key: str) -> None:
        """Ask for SIZE Pods of a template. With a topology `key`, they need one domain."""

    async def replace(self, pod: JSON) -> None:
        """Replace a member that was deleted, unless a controller does."""


class GangStory:
    """Has its own namespace and Nodes. The PriorityClass must exist, and Berth must have preemption enabled."""

    def __init__(self, api: Api, namespace: str, submitter: Submitter) -> None:
        self._api = api
        self._namespace = namespace
        self._submitter = submitter

    async def run(self) -> None:
        """Raise AssertionError at the first step that goes wrong."""
        await self._all_or_none()
        await self._one_rack()
        await self._preemption()

    async def _all_or_none(self) -> None:
        await self._add_node("small", "a1", cpu=3)
        await self._submit("four", "small")
        waiting = await self._until("four", lambda pod: reason_of(pod) == "Unschedulable" or bool(_rack(pod)))
        assert [_rack(pod) for pod in waiting] == [""] * SIZE
        await self._add_node("small", "b1", cpu=1)
        await self._until("four", _rack)

    async def _one_rack(self) -> None:
        """Rack a has the emptiest Node, which a Pod without a gang would take."""
        for name, cpu in (("a1", 3), ("b1", 2), ("b2", 2)):
            await self._add_node("racks", name, cpu=cpu)
        await self._submit("rack", "racks", key=RACK)
        members = await self._until("rack", _rack)
        assert {_rack(pod) for pod in members} == {"b"}

        lost = members[-1]
        await self._delete(lost)
        await self._submitter.replace(lost)
        members = await self._until(
            "rack", lambda pod: _rack(pod) and pod["metadata"]["uid"] != lost["metadata"]["uid"]
        )
        assert {_rack(pod) for pod in members} == {"b"}

    async def _preemption(self) -> None:
        """Three members would fit in rack a without any eviction."""
        await self._submit("urgent", "racks", key=RACK, priorityClassName=HIGH)
        assert {_rack(pod) for pod in await self._until("urgent", _rack)} == {"b"}
        assert not any(_rack(pod) for pod in await self._pods() if pod["metadata"]["labels"][GANG] == "rack")

    async def _add_node(self, pool: str, name: str, *, cpu: int) -> None:
        labels = {_POOL: f"{self._namespace}-{pool}", RACK: name[0]}
        room = {"cpu": str(cpu), "memory": "8Gi", "pods": "110"}
        metadata = {"name": f"{self._namespace}-{pool}-{name}", "labels": labels}
        await self._api.send(
            "POST", "/api/v1/nodes", {"metadata": metadata, "status": {"allocatable": room, "capacity": room}}
        )

    async def _submit(self, name: str, pool: str, key: str = "", **spec: str) -> None:
        container = {"name": "main", "image": "main:1", "resources": {"requests": {"cpu": "1"}}}
        whole = {"containers": [container], "nodeSelector": {_POOL: f"{self._namespace}-{pool}"}, **spec}
        await self._submitter.submit(self._namespace, name, {"metadata": {"labels": {GANG: name}}, "spec": whole}, key)

    async def _until(self, gang: str, holds: Callable[[JSON], object]) -> list[JSON]:
        """Wait until the gang has all its members, and `holds` is true of each. Return them by name."""
        members: list[JSON] = []

        async def is_reached() -> bool:
            members[:] = [pod for pod in await self._pods() if pod["metadata"]["labels"][GANG] == gang]
            return len(members) == SIZE and all(map(holds, members))

        await eventually(is_reached, lambda: f"gang {gang}: {[(_rack(pod), pod['status']) for pod in members]}")
        return members

    async def _pods(self) -> list[JSON]:
        """Return the Pods that are not being deleted. Like a kubelet, finish the deletion of the others."""
        pods = (await self._api.send("GET", f"/api/v1/namespaces/{self._namespace}/pods"))["items"]
        for pod in (pod for pod in pods if "deletionTimestamp" in pod["metadata"]):
            if pod["metadata"].get("finalizers"):
                # A Job with `podReplacementPolicy: Failed` keeps its finalizer until the Pod has ended.
                with suppress(NotFoundError):
                    await self._api.patch(
                        "Pod", self._namespace, pod["metadata"]["name"], {"status": {"phase": "Failed"}}
                    )
            await self._delete(pod)
        return [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]

    async def _delete(self, pod: JSON) -> None:
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}}
        with suppress(NotFoundError, ConflictError):
            await self._api.send(
                "DELETE", f"/api/v1/namespaces/{self._namespace}/pods/{pod['metadata']['name']}", options
            )


async def eventually(condition: Callable[[], Awaitable[bool]], describe: Callable[[], str]) -> None:
    """Poll until the condition holds. `describe` words the failure."""
    try:
        async with asyncio.timeout(PATIENCE):
            while not await condition():
                await asyncio.sleep(0.2)
    except TimeoutError:
        raise AssertionError(f"timed out: {describe()}") from None


def reason_of(pod: JSON) -> str:
    """Return the reason of a Pod's PodScheduled condition."""
    conditions = pod["status"].get("conditions") or ()
    return next((condition.get("reason", "") for condition in conditions if condition["type"] == "PodScheduled"), "")


def _rack(pod: JSON) -> str:
    """Return the rack that a Pod is bound in, or ""."""
    return pod["spec"].get("nodeName", "")[-2:-1]
