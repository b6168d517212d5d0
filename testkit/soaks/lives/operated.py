"""The life of a workload that is no Job, and whose kind Berth does not watch: a RayCluster, or a workflow.

No operator runs. This module creates and deletes the Pods, one at a time. A ConfigMap owns them, because the garbage
collector would delete the Pods of an owner that does not exist. Its data is for the checker.
"""

import asyncio
from dataclasses import dataclass
from itertools import count
from typing import Final

from testkit.cluster.api import JSON, Api
from testkit.cluster.realistic.objects import Objects
from testkit.soaks.lives.checker import RUN, has_ended, is_bound, is_live
from testkit.soaks.lives.life import OPERATOR, SORTS, Life

_SECONDS_BETWEEN_PODS: Final = 0.05
"""Long enough for a scheduler to bind one Pod before it sees the next."""


@dataclass
class _Workload:
    owner: JSON
    run: str


class OperatedLife(Life):
    """The steps act on the newest workload. Older ones keep their Pods."""

    def __init__(self, seed: int, api: Api, objects: Objects) -> None:
        super().__init__(seed, api, objects)
        self._workloads: list[_Workload] = []
        self._numbers = count()
        self._used_before = 0
        """The cpu in use when a step began. During the step, the checker lags behind the writes."""

    async def step(self) -> None:
        """Do one of the things that are possible now."""
        self._used_before = self.checker.used
        live = self._live()
        runs_whole = bool(live) and all(map(is_bound, live))
        has_several = runs_whole and len(live) > 1
        has_minimum = runs_whole and len(live) >= self._minimum
        await self._take_one(
            {
                self.change_room: 1 if runs_whole else 8,
                self.collect: 3 * any(map(has_ended, self.checker.all("Pod"))),
                self.scale_down: 3 * has_several,
                self.scale_up: 2 * runs_whole,
                self.lose_pods: 4 * has_several,
                self.finish_some: 2 * has_several,
                self.next_step: 3 * runs_whole,
                # Different workloads in one PodGroup of the Workload API are one gang, as in Kubernetes.
                self.second_workload: 2 * (has_minimum and self.way != "PodGroup" and len(self._workloads) < 3),
            }
        )

    async def scale_down(self) -> None:
        live = self._live()
        surplus = self._random.sample(live, self._random.randint(1, len(live) - 1))
        await self._want(len(live) - len(surplus))
        for pod in surplus:
            await self._objects.delete(pod)

    async def scale_up(self) -> None:
        more = self._random.choice((1, 2))
        await self._want(len(self._live()) + more)
        await self._add_pods(more)

    async def lose_pods(self) -> None:
        """Replace some Pods. One is left to show that the run has started."""
        live = self._live()
        lost = self._random.sample(live, self._random.randint(1, len(live) - 1))
        for pod in lost:
            await self._objects.delete(pod)
        await self._maybe_leave_room_for(len(lost) - 1, freed=len(lost))
        await self._add_pods(len(lost))

    async def finish_some(self) -> None:
        """Let a Pod succeed, and delete it at once."""
        live = self._live()
        await self._want(len(live) - 1)
        await self._end(live[:1], "Succeeded")
        await self._objects.delete(live[0])

    async def next_step(self) -> None:
        """Let all Pods succeed, and create those of the next step under the same owner."""
        live = self._live()
        await self._end(live, "Succeeded")
        await self._maybe_leave_room_for(self._minimum - 1, freed=len(live))
        await self._begin_run()

    async def second_workload(self) -> None:
        await self._maybe_leave_room_for(self._minimum - 1, freed=0)
        await self._submit()

    async def _submit(self) -> None:
        owner = {"kind": "ConfigMap", "metadata": {"name": f"owner-{len(self._workloads)}", "namespace": self.name}}
        await self._objects.create(owner)
        self._workloads.append(_Workload(await self._objects.get(owner), run=""))
        await self._begin_run()

    async def _begin_run(self) -> None:
        self._serial += 1
        self._workloads[-1].run = str(self._serial)
        await self._want(self._size)
        await self._add_pods(self._size)

    async def _maybe_leave_room_for(self, pods: int, *, freed: int) -> None:
        """A split shows only if the next wave nearly fits."""
        if self._random.random() < 0.6:
            await self._set_room(max(self._used_before - freed + pods, 1))

    async def _want(self, pods: int) -> None:
        workload = self._workloads[-1]
        await self._objects.patch(workload.owner, {"data": {"run": workload.run, "wanted": str(pods)}})

    async def _add_pods(self, how_many: int) -> None:
        workload = self._workloads[-1]
        name, uid = workload.owner["metadata"]["name"], workload.owner["metadata"]["uid"]
        reference = {"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": uid, "controller": True}
        for _ in range(how_many):
            pod = {"kind": "Pod", **self._template(workload.run)}
            identity = {"name": f"pod-{next(self._numbers)}", "namespace": self.name}
            pod["metadata"] |= {**identity, "ownerReferences": [reference]}
            await self._objects.create(pod)
            await asyncio.sleep(_SECONDS_BETWEEN_PODS)

    def _live(self) -> list[JSON]:
        live = filter(is_live, self.checker.all("Pod"))
        return [pod for pod in live if pod["metadata"]["annotations"][RUN] == self._workloads[-1].run]


def life_of(seed: int, api: Api, objects: Objects) -> Life:
    """Return the history of a seed."""
    kind, _ = SORTS[seed % len(SORTS)]
    return OperatedLife(seed, api, objects) if kind == OPERATOR else Life(seed, api, objects)
