"""The placement machine with the gangs that Pods declare outside the Workload API."""

from typing import Final

from hypothesis.stateful import initialize, rule
from hypothesis.strategies import sampled_from, tuples

from testkit.builders import Json
from testkit.groups.declared_gangs import SOURCES, TOPOLOGY_KEY, Source
from testkit.groups.group_objects import RACK
from testkit.machine.cluster import key_of
from testkit.machine.cluster_rules import GROUP, KEY, SHAPE
from testkit.machine.kinds import Pods
from testkit.machine.machine import ROOM, PlacementMachine
from testkit.machine.world import World
from testkit.pods import pod_json

MINIMUM: Final = sampled_from((0, 1, 2, 2, 3))


class DeclaredPods(Pods):
    """Pods that name their gang in one way. With Berth's label each gang needs two members, and `h` one rack."""

    def __init__(self, source: Source) -> None:
        super().__init__()
        self.source = source

    def member(self, name: str, group: str) -> Json:
        key = RACK if group == "h" and not self.source.api_version else ""
        return self.source.join(pod_json(name), group, 2, key=key)

    def group(self, item: Json) -> str:
        return self.source.group_of(item)


class DeclaredMachine(PlacementMachine):
    """The inherited rules also create PodGroups of the Workload API, which take the place of declared groups."""

    @initialize(
        source=sampled_from(SOURCES),
        key=KEY,
        latency=sampled_from((0, 2, 4, 8)),
        slow=sampled_from(("", "items", "items", "candidates", "pop", "evaluation", "bind", "done")),
        rooms=tuples(ROOM, ROOM),
        shape=SHAPE,
    )
    def begin(self, *, source: Source, key: str, latency: int, slow: str, rooms: tuple[int, ...], shape: str) -> None:
        """Start with a pending gang and a pending Pod."""
        self.world = World(DeclaredPods(source), self.coverage, latency=latency, heartbeats=False)
        self.with_groups, self._slow, self._steps = True, self.resource(slow), 0
        self.coverage[f"histories with the source {source.name}"] += 1
        for number, room in zip((3, 0, 1), (1, *rooms), strict=True):
            self.replace_candidate(number, room)
        self.create_items(shape, 1)
        self.declare_group("g", 2, key)
        self.create_members("g", 2)

    def resource(self, watch: str) -> str:
        """The source's own PodGroups get the faults that are meant for CompositePodGroups."""
        source = self.world.kind.source
        return source.kind if watch == "CompositePodGroup" and source.api_version else super().resource(watch)

    @rule(name=GROUP, minimum=MINIMUM, key=KEY)
    def declare_group(self, name: str, minimum: int, key: str) -> None:
        """The PodGroups of this name are deleted. Unless `minimum` is 0, the source's own is created."""
        cluster, source = self.world.cluster, self.world.kind.source
        for resource in ("PodGroup", source.kind) if source.api_version else ("PodGroup",):
            for group in [group for group in cluster.now(resource).values() if key_of(group)[1] == name]:
                cluster.remove(group)
        for group in source.groups(name, minimum) if minimum else ():
            group["metadata"]["annotations"] = {TOPOLOGY_KEY: key}
            cluster.put(group)
