"""The extender's decisions on an embedded API, where the Pod `held` is Berth's and every other is kube-scheduler's."""

import asyncio
import json
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

from berth_server.api.requests import ReleaseRequest, ReserveRequest
from berth_server.app.extender import extender_of
from berth_server.objects.candidate import CandidateRef
from berth_server.placement.extender.waker import ANNOTATION
from testkit.pods import SCHEDULING, named, pod_json, stage

WITH_HOST_PORT = {"containers": [{"name": "main", "image": "main:1", "ports": [{"containerPort": 80, "hostPort": 80}]}]}


def theirs(name="p", **more):
    return pod_json(name, scheduler="default-scheduler", **more)


WITH_EXTENDER = replace(SCHEDULING, has_extender=True)


class Rig:
    def __init__(self, harness):
        self.harness = harness
        self.extender = extender_of(harness.service)

    def stored(self, name="p"):
        return self.harness.api.get(self.harness.ref("Pod", name))

    def manifest(self, name="p"):
        return json.dumps(self.stored(name)).encode()

    def filter(self, *nodes, name="p"):
        return self.extender.filter(self.manifest(name), nodes)

    def bind(self, node="n1", name="p"):
        """Start a bind, and return its task."""
        return asyncio.create_task(self.extender.bind("ns", name, self.stored(name)["metadata"]["uid"], node))

    async def reserve(self, node="n1", name="held", owner="caller"):
        request = ReserveRequest(named(name), CandidateRef(node), owner)
        return (await self.harness.service.reserve(request)).reservation.id

    async def release(self, reservation_id):
        await self.harness.service.release(ReleaseRequest(reservation_id, "caller"))

    async def is_woken(self, name="p"):
        self.harness.pump()
        await self.harness.rest()
        return ANNOTATION in (self.stored(name)["metadata"].get("annotations") or {})

    @asynccontextmanager
    async def waking(self):
        task = asyncio.create_task(self.extender.waker.run())
        try:
            await self.harness.rest()
            yield
        finally:
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task


async def rig_of(*things, **more):
    return Rig(await stage(*things, claims=WITH_EXTENDER, **more))
