"""Random events for groups: members, groups, candidates and domains change."""

import contextlib
from random import Random

from berth_server.api.ports import KubeError
from berth_server.objects.item import Stage
from testkit.builders import Json
from testkit.groups.group_objects import RACK, composite, pod_group, stage
from testkit.groups.members import Members
from testkit.groups.training import CONTROLLERS, created_by, system_pods
from testkit.harness import Harness

GROUPS = ("g", "h", "i")
ROOTS = ("", "root")


class GangWeather:
    """One random cluster."""

    def __init__(self, rng: Random, members: Members) -> None:
        self._rng = rng
        self._members = members
        self._serial = 0
        self._version = 10_000

    async def start(self) -> Harness:
        """Build the cluster and start a service that watches it."""
        rng = self._rng
        things = [thing for number in range(rng.randrange(2, 6)) for thing in self._place(f"p{number}")]
        if self._members.kind == "Pod":
            things += system_pods([node["metadata"]["name"] for node in things])
        things += [self._group(name) for name in GROUPS]
        things += [composite("root", rng.randrange(1, 3), key=rng.choice(("", RACK)))] if rng.random() < 0.7 else []
        things += [self._member() for _ in range(rng.randrange(9))]
        self.harness = await stage(*things, held=True)
        return self.harness

    async def blow(self) -> None:
        """Make one random change to the cluster that does not come from Berth."""
        # Skip the change if its object is missing or in the wrong state.
        with contextlib.suppress(KubeError):
            await self._blow()

    async def _start(self, item) -> None:
        # The view lags: the item may have ended, and no worker starts such an item again.
        stored = self.harness.api.get(self.harness.ref(item.kind, item.name, item.namespace))
        if stored["status"].get("phase") not in ("Succeeded", "Failed"):
            await self.harness.set_status(item.kind, item.name, phase="Running")

    async def _blow(self) -> None:
        rng, harness, kind = self._rng, self.harness, self._members.kind
        items = [item for item in harness.service.state.items.values() if item.kind == kind and item.group]
        match rng.choice(("member", "member", "member", "gone", "claim", "end", "place", "label", "regroup", "lower")):
            case "member":
                harness.put(self._member())
            case "gone" if items:
                await harness.delete(kind, rng.choice(items).name)
            case "claim" if found := [item for item in items if item.uses_capacity]:
                await self._start(rng.choice(found))
            case "end" if found := [item for item in items if item.stage is Stage.ACTIVE]:
                await harness.set_status(kind, rng.choice(found).name, phase=rng.choice(("Succeeded", "Failed")))
            case "place":
                for thing in self._place(f"q{self._next()}"):
                    harness.put(thing)
            case "label":
                node = self._members.node(f"p{rng.randrange(4)}")
                labels = {RACK: rng.choice(("r1", "r2", "", None))}
                await harness.change("Node", node, {"metadata": {"labels": labels}}, "")
            case "regroup":
                name = rng.choice(GROUPS)
                await harness.delete("PodGroup", name)
                harness.put(self._group(name))
            case "lower":
                name = rng.choice(GROUPS)
                await harness.change("PodGroup", name, {"spec": {"schedulingPolicy": {"gang": {"minCount": 1}}}})

    def _place(self, name: str) -> list[Json]:
        rack = self._rng.choice(("r1", "r2", "r2", ""))
        labels = {"rack": rack} if rack or self._rng.random() < 0.5 else {}
        return self._members.place(name, self._rng.randrange(1, 5), **labels)

    def _group(self, name: str) -> Json:
        rng = self._rng
        parent = rng.choice(ROOTS)
        minimum = rng.choice((None, 1, 2, 3, 4))
        uid = f"{name}-{self._next()}"
        return pod_group(name, minimum, uid=uid, parent=parent, key=rng.choice(("", "", RACK)), version=self._version)

    def _member(self) -> Json:
        index = self._next()
        group, controller = self._rng.choice(list(zip(GROUPS, CONTROLLERS, strict=True)))
        member = self._members.member(f"m{index}", group)
        return created_by(controller, group, index, member) if self._members.kind == "Pod" else member

    def _next(self) -> int:
        self._serial += 1
        self._version += 1
        return self._serial
