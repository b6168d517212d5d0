"""The rules by which users, controllers and kubelets change the cluster. None of them assigns an item."""

from collections.abc import Iterable
from functools import partial
from typing import Final, TypeVar

from hypothesis.stateful import precondition, rule
from hypothesis.strategies import booleans, integers, sampled_from

from berth_server.kube.memory.edits import merge_patch
from berth_server.placement.recovery.rescue import GRACE_SECONDS
from testkit.builders import Json, run, workspace
from testkit.fakes.runtimed import RetryingRuntimed
from testkit.groups.group_objects import RACK, composite, pod_group
from testkit.machine.cluster import key_of, uid_of
from testkit.machine.kinds import SHAPES, is_cancelled, seat_of
from testkit.machine.world import World

T = TypeVar("T")
PICK: Final = integers(0, 59)
SHAPE: Final = sampled_from(SHAPES)
GROUP: Final = sampled_from(("g", "h"))
KEY: Final = sampled_from(("", RACK))
NAMES: Final = "abcdefuv"
LABELS: Final = ((RACK, "r0"), (RACK, "r1"), (RACK, None), ("runtime", "js"), ("runtime", None))


def picked(choices: Iterable[T], pick: int) -> list[T]:
    """Return a list with one of the choices, or an empty list if there are none."""
    listed = list(choices)
    return [listed[pick % len(listed)]] if listed else []


class ClusterRules:
    """Mixin of `PlacementMachine`. It uses few names, so that objects are often recreated under an old name."""

    world: World
    with_groups: bool

    def has_groups(self) -> bool:
        """Whether this history has groups."""
        return self.with_groups

    def has_runs(self) -> bool:
        """Whether this history's items are Runs."""
        return self.world.kind.items == "Run"

    def has_spare_candidate(self) -> bool:
        """Whether there are more than two candidates. A cluster that loses them all exercises nothing."""
        return len(self.world.cluster.now(self.world.kind.candidates)) > 2

    def items(self) -> list[Json]:
        """Return the items. Reserved items are listed three times, because most races involve them."""
        items = list(self.world.cluster.now(self.world.kind.items).values())
        return items + 2 * [
            each for each in items if each["metadata"]["uid"] in self.world.replica.service.state.reserved
        ]

    def candidates(self) -> Iterable[Json]:
        return self.world.cluster.now(self.world.kind.candidates).values()

    def new_name(self) -> str:
        """Return a free name for an item, deleting the oldest item if there is none."""
        items = self.world.cluster.now(self.world.kind.items)
        if len(items) == len(NAMES):
            self.world.cluster.remove(next(iter(items.values())))
            return self.new_name()
        return min(set(NAMES) - {name for _, name in items})

    # --- items ----------------------------------------------------------------------------------------------------

    @rule(shape=SHAPE, count=integers(1, 2))
    def create_items(self, shape: str, count: int) -> None:
        """A user creates items of the same shape."""
        for _ in range(count):
            self.world.cluster.put(self.world.kind.item(self.new_name(), shape))

    @rule(pick=PICK)
    def delete_item(self, pick: int) -> None:
        """A user deletes an item."""
        for item in picked(self.items(), pick):
            self.world.cluster.remove(item)

    @rule(pick=PICK)
    def recreate_item(self, pick: int) -> None:
        """An item is deleted and created again under the same name."""
        kind = self.world.kind
        for item in picked(self.items(), pick):
            (namespace, name), group = key_of(item), kind.group(item)
            shape = "small" if namespace == "ns" else "other namespace"
            self.world.cluster.put(kind.member(name, group) if group else kind.item(name, shape))

    @rule(pick=PICK)
    def relabel_item(self, pick: int) -> None:
        """Toggle the label that affinity terms select. On group members, toggle a label that no term selects."""
        for item in picked(self.items(), pick):
            key = "tier" if self.world.kind.group(item) else "app"
            value = None if key in item["metadata"].get("labels", {}) else "x"
            self.world.cluster.edit(item, {"metadata": {"labels": {key: value}}})

    @rule(pick=PICK)
    def cancel_item(self, pick: int) -> None:
        """A Run is cancelled, or a Pod begins to terminate."""
        for item in picked(self.items(), pick):
            self.world.cluster.edit(item, self.world.kind.cancel)

    @rule(pick=PICK, phase=sampled_from(("Succeeded", "Failed", "Running")))
    def execute_item(self, pick: int, phase: str) -> None:
        """An assigned item starts or ends."""
        for item in picked((each for each in self.items() if seat_of(self.world.kind, each)), pick):
            self.world.cluster.edit(item, {"status": {"phase": phase}})

    @precondition(has_runs)
    @rule(pick=PICK, running=sampled_from(("Unknown", "False")))
    def retry_run(self, pick: int, running: str) -> None:
        """A controller sets a Run back to Pending with attempt + 1. Running=False starts a retry delay."""
        for item in picked(self.items(), pick):
            condition = {"type": "Running", "status": running, "lastTransitionTime": self.world.stamp()}
            status = {"phase": "Pending", "attempt": item["status"].get("attempt", 1) + 1, "conditions": [condition]}
            self.world.cluster.edit(item, {"status": status | {"assignedPod": None, "assignedPodUID": None}})

    # --- what only kruntimes has ----------------------------------------------------------------------------------

    @precondition(has_runs)
    @rule(spec=sampled_from(({"mode": {"session": {}}}, {"mode": {"session": {}}}, {"workspace": "w"})))
    def create_later_run(self, spec: Json) -> None:
        """A user creates a session, or a Run with a workspace."""
        self.world.cluster.put(run(self.new_name(), **spec))

    @precondition(has_runs)
    @rule(pick=PICK, mode=sampled_from(("Immediate", "Drain")))
    def terminate_run(self, pick: int, mode: str) -> None:
        """A user sets `spec.termination`, which cannot be taken back."""
        for item in picked((each for each in self.items() if not is_cancelled(each)), pick):
            self.world.cluster.edit(item, {"spec": {"termination": {"mode": mode}}})

    @precondition(has_runs)
    @rule(name=sampled_from("wwv"), phase=sampled_from(("Pending", "Bound", "Bound", "Lost", "deleted")), pick=PICK)
    def change_workspace(self, name: str, phase: str, pick: int) -> None:
        """A workspace is created with its first Run, or is bound, lost or deleted."""
        cluster = self.world.cluster
        existing = cluster.now("PersistentWorkspace").get(("ns", name))
        if existing is None:
            existing = cluster.put(workspace(name, phase="Pending", bound=""))
            self.create_later_run({"workspace": name})
        if phase == "deleted":
            cluster.remove(existing)
            return
        for pod in picked(self.candidates(), pick):
            cluster.edit(existing, {"status": {"phase": phase, "boundPod": key_of(pod)[1], "boundPodUID": uid_of(pod)}})

    @precondition(has_runs)
    @rule(pick=PICK)
    def stall_runtimed(self, pick: int) -> None:
        """A Pod is unready until its Run is rescued, while its runtimed retries the claim. ONE: no second claim."""
        world = self.world
        world.heal()
        living = set(map(uid_of, self.candidates()))  # the view may be behind
        pods = {seat: pod for seat, pod in world.replica.candidates().items() if uid_of(pod) in living}
        scheduled = [each for each in self.items() if each["status"]["phase"] == "Scheduled"]
        for item in picked((each for each in scheduled if world.kind.assigned(each) in pods), pick):
            pod = pods[world.kind.assigned(item)]
            runtimed = RetryingRuntimed(world.clock, partial(self._status_of, item))
            world.cluster.edit(pod, world.kind.set_ready(ready=False))
            for seconds in (0.5, GRACE_SECONDS, 15.0):
                world.wait(seconds)
            assert not runtimed.has_claimed_foreign_run, f"ONE: {uid_of(item)} is claimed twice"
            world.cluster.edit(pod, world.kind.set_ready(ready=True))
        world.network.held = world.network.latency > 0

    def _status_of(self, item: Json) -> Json:
        status: Json = self.world.cluster.now("Run").get(key_of(item), {}).get("status", {})
        return status

    # --- candidates -----------------------------------------------------------------------------------------------

    @rule(number=integers(0, 3), room=integers(1, 3))
    def replace_candidate(self, number: int, room: int) -> None:
        """A candidate is created, replacing any existing one of the same name."""
        racked = {"metadata": {"labels": {RACK: f"r{number % 2}"}}}
        self.world.cluster.put(merge_patch(self.world.kind.candidate(number, room), racked | self.world.heartbeat()))

    @precondition(has_spare_candidate)
    @rule(pick=PICK)
    def delete_candidate(self, pick: int) -> None:
        """A candidate is deleted while its items are still assigned to it."""
        for candidate in picked(self.candidates(), pick):
            self.world.cluster.remove(candidate)

    @rule(pick=PICK)
    def flip_readiness(self, pick: int) -> None:
        """A candidate that is not ready recovers; if all are ready, one fails."""
        down = [each for each in self.candidates() if not self.world.kind.is_ready(each)]
        for candidate in picked(down or self.candidates(), pick):
            self.world.cluster.edit(candidate, self.world.kind.set_ready(ready=bool(down)))

    @rule(pick=PICK, label=sampled_from(LABELS))
    def relabel_candidate(self, pick: int, label: tuple[str, str | None]) -> None:
        """A candidate's rack or pool label changes or is removed. A rack change also restores its original pool."""
        for candidate in picked(self.candidates(), pick):
            self.world.cluster.edit(candidate, {"metadata": {"labels": dict([("runtime", "py"), label])}})

    @rule(pick=PICK, room=integers(0, 4))
    def resize_candidate(self, pick: int, room: int) -> None:
        """A candidate's capacity goes up or down, possibly below its current usage."""
        for candidate in picked(self.candidates(), pick):
            self.world.cluster.edit(candidate, self.world.kind.resize(room))

    # --- groups ---------------------------------------------------------------------------------------------------

    @precondition(has_groups)
    @rule(group=GROUP, count=integers(1, 3))
    def create_members(self, group: str, count: int) -> None:
        """A controller creates members of a group, which need not exist."""
        for _ in range(count):
            self.world.cluster.put(self.world.kind.member(self.new_name(), group))

    def placed_members(self) -> list[Json]:
        """Return the group members that use capacity."""
        kind = self.world.kind
        return [
            each for each in self.world.cluster.now(kind.items).values() if kind.group(each) and seat_of(kind, each)
        ]

    @precondition(has_groups)
    @rule(pick=PICK, phase=sampled_from(("Succeeded", "Succeeded", "Failed")), collected=booleans())
    def replace_ended_member(self, pick: int, phase: str, *, collected: bool) -> None:
        """A member ends and may be garbage collected at once. Its controller creates the next one."""
        for member in picked(self.placed_members(), pick):
            self.world.cluster.edit(member, {"status": {"phase": phase}})
            self.create_members(self.world.kind.group(member), 1)
            if collected and key_of(member) in self.world.cluster.now(self.world.kind.items):
                self.world.cluster.remove(member)

    @precondition(has_groups)
    @rule(count=integers(1, 2))
    def restart_gangs(self, count: int) -> None:
        """All placed members begin to terminate, and the first replacements arrive for each of their groups."""
        members = self.placed_members()
        for member in members:
            self.world.cluster.edit(member, self.world.kind.cancel)
        for group in sorted({self.world.kind.group(each) for each in members}):
            self.create_members(group, count)

    @precondition(has_groups)
    @rule(pauses=integers(0, 6), change=sampled_from(("drain", "drain", "move", "candidate", "item")), pick=PICK)
    def interrupt_evaluation(self, pauses: int, change: str, pick: int) -> None:
        """Add capacity and a group member, then change the cluster while the group's evaluation is paused."""
        world = self.world
        world.gates.closed["evaluation"] = 1
        self.resize_candidate(pick, 4)
        self.create_members("g", 1)
        for _ in range(pauses + 1):
            world.gates.admit("evaluation")
            world.loop.run_until_idle()
        match change:
            case "drain":
                self.resize_candidate(pick, 0)
            case "move":
                self.relabel_candidate(pick, (RACK, "r2"))
            case "candidate":
                self.delete_candidate(pick)
            case _:
                self.delete_item(pick)

    @precondition(has_groups)
    @rule(name=GROUP, minimum=integers(1, 3), key=KEY, parent=sampled_from(("", "root")))
    def replace_group(self, name: str, minimum: int, key: str, parent: str) -> None:
        """A PodGroup is created or recreated. A root with a minimum of 1 gets the basic policy."""
        self.world.cluster.put(pod_group(name, minimum if parent or minimum > 1 else None, key=key, parent=parent))

    @precondition(has_groups)
    @rule(minimum=integers(1, 2), key=KEY)
    def replace_composite(self, minimum: int, key: str) -> None:
        """The CompositePodGroup is created or recreated."""
        self.world.cluster.put(composite("root", minimum, key=key))

    @precondition(has_groups)
    @rule(pick=PICK, minimum=integers(0, 3))
    def resize_or_delete_group(self, pick: int, minimum: int) -> None:
        """A gang's minCount changes. The group is deleted instead if `minimum` is 0 or it has no minCount."""
        cluster = self.world.cluster
        for group in picked((*cluster.now("PodGroup").values(), *cluster.now("CompositePodGroup").values()), pick):
            if minimum and "minCount" in group["spec"]["schedulingPolicy"].get("gang", {}):
                cluster.edit(group, {"spec": {"schedulingPolicy": {"gang": {"minCount": minimum}}}})
            else:
                cluster.remove(group)
