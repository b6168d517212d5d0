"""Adapters for Runs and Pods: how the state machine builds, changes and reads their JSON, and which oracle it uses.

This module must not use the server's code for parsing objects, because that code is under test.
"""

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from berth_server.framework.kinds import Kinds
from berth_server.framework.profile import Profile
from berth_server.kinds.run.kind import run_kind
from berth_server.kube.memory.edits import merge_patch
from berth_server.objects.priority_classes import PRIORITY_LABEL
from berth_server.objects.timestamps import instant
from testkit.builders import NOW, Json, ago, avoids, joins, run, runtime_pod, term
from testkit.groups.group_objects import FOLLOWED, RACK, member_pod, member_run
from testkit.harness import PROFILE
from testkit.kinds import pod_kind
from testkit.machine.cluster import key_of, uid_of
from testkit.oracle import rules as run_rules
from testkit.oracle.pods import rules as pod_rules
from testkit.oracle.pods.world import HOST, World
from testkit.oracle.view import CAPACITY_PREFIX
from testkit.pods import POD_PROFILE, SCHEDULING, node_json, pod_json

SHAPES: Final = ("small", "small", "large", "app=x", "joins x", "avoids x", "picky", "other namespace")
ENDED: Final = frozenset({"Succeeded", "Failed", "Cancelled"})
_HUGE: Final = 2**62
_X: Final = {"app": "x"}

Reserved = Sequence[tuple[Json, str]]
"""Pairs of an item and the seat that it is reserved on."""


@dataclass(frozen=True, slots=True)
class Choice:
    """The oracle's result for an item: the names of the feasible candidates, and of the best ones."""

    feasible: set[str]
    best: set[str]


class Kind(Hashable, Protocol):
    """One kind of item. A *seat* identifies a candidate in an assignment: a Runtime Pod's UID or a Node's name."""

    items: str
    candidates: str
    seat_field: str
    """The metadata field that holds a candidate's seat."""
    kinds: Kinds
    profile: Profile
    cancel: Json
    """The patch with which a user cancels an item."""

    def item(self, name: str, shape: str) -> Json:
        """Build a pending item of one of `SHAPES`."""

    def member(self, name: str, group: str) -> Json:
        """Build a small pending member of a group."""

    def candidate(self, number: int, room: int) -> Json:
        """Build a ready candidate with capacity for `room` small items."""

    def resize(self, room: int) -> Json:
        """Return the patch that sets a candidate's capacity to `room` small items."""

    def set_ready(self, *, ready: bool) -> Json:
        """Return the patch that makes a candidate ready or not."""

    def is_ready(self, candidate: Json) -> bool:
        """Whether a candidate is ready."""

    def takes_members(self, candidate: Json) -> bool:
        """Whether a candidate is ready and in the pool that group members use."""

    def capacity(self, candidate: Json) -> Mapping[str, int]:
        """Return a candidate's capacity by resource."""

    def requests(self, item: Json) -> Mapping[str, int]:
        """Return an item's requests by resource."""

    def assigned(self, item: Json) -> str:
        """Return the seat that an item is assigned to, even if the item has ended, or "" if it is unassigned."""

    def group(self, item: Json) -> str:
        """Return the name of an item's PodGroup, or "" if it has none."""

    def judge(self, item: Json, items: Sequence[Json], candidates: Sequence[Json], reserved: Reserved) -> Choice:
        """Ask the oracle where an item can go. For a Run, `items` also has the workspaces."""


def seat_of(kind: Kind, item: Json) -> str:
    """Return the seat on which an item uses capacity, or "" if it uses none."""
    return "" if item["status"]["phase"] in ENDED else kind.assigned(item)


def is_cancelled(item: Json) -> bool:
    """Whether a Run is cancelled, in either way."""
    return bool(item["spec"].get("cancelRequested")) or item["spec"].get("termination") == {"mode": "Immediate"}


def is_waiting(kind: Kind, item: Json) -> bool:
    """Whether an item is waiting to be placed."""
    given_up = is_cancelled(item) or item["metadata"].get("deletionTimestamp")
    return item["status"]["phase"] == "Pending" and not kind.assigned(item) and not given_up


class Runs:
    """Runs on Runtime Pods. The last Pod has the same name as the first, in another namespace.

    With `huge`, Pods also advertise about 2^62 bytes: amounts that are equal as floats and overflow int64 when added.
    """

    items, candidates, seat_field = "Run", "Pod", "uid"
    kinds, profile = Kinds([run_kind()], FOLLOWED), PROFILE

    def __init__(self, *, huge: bool = False) -> None:
        self.cancel: Json = {"spec": {"cancelRequested": True}}
        self._huge = huge

    def item(self, name: str, shape: str) -> Json:
        """See Kind."""
        shapes: dict[str, Json] = {
            "small": {"requests": {"bytes": "1"}} if self._huge else {},
            "large": {"requests": {"bytes": str(_HUGE)} if self._huge else {"runs": "2"}},
            "app=x": {"labels": _X},
            "joins x": {"affinity": joins(term(**_X))},
            "avoids x": {"affinity": avoids(term(**_X))},
            "picky": {"runtime": "js"},
            "other namespace": {"namespace": "other", "labels": _X},
        }
        return run(name, **shapes[shape])

    def member(self, name: str, group: str) -> Json:
        """See Kind."""
        return member_run(name, group)

    def candidate(self, number: int, room: int) -> Json:
        """See Kind."""
        capacity = {"runs": room} | ({"bytes": _HUGE - (number == 0)} if self._huge else {})
        return runtime_pod(f"p{number % 3}", namespace="other" if number == 3 else "ns", capacity=capacity)

    def resize(self, room: int) -> Json:
        """See Kind."""
        return {"metadata": {"annotations": {f"{CAPACITY_PREFIX}runs": str(room)}}}

    def set_ready(self, *, ready: bool) -> Json:
        """See Kind."""
        return {"status": {"phase": "Running" if ready else "Pending"}}

    def is_ready(self, candidate: Json) -> bool:
        """See Kind."""
        return bool(candidate["status"]["phase"] == "Running")

    def takes_members(self, candidate: Json) -> bool:
        """See Kind."""
        metadata = candidate["metadata"]
        return self.is_ready(candidate) and (metadata["namespace"], metadata["labels"].get("runtime")) == ("ns", "py")

    def capacity(self, candidate: Json) -> Mapping[str, int]:
        """See Kind."""
        advertised = candidate["metadata"]["annotations"]
        return {name.removeprefix(CAPACITY_PREFIX): int(amount) for name, amount in advertised.items()}

    def requests(self, item: Json) -> Mapping[str, int]:
        """See Kind."""
        asked = item["spec"].get("resources", {}).get("requests", {})
        return {"runs": 1} | {name: int(amount) for name, amount in asked.items()}

    def assigned(self, item: Json) -> str:
        """See Kind."""
        return str(item["status"].get("assignedPodUID", ""))

    def group(self, item: Json) -> str:
        """See Kind."""
        return str(item["metadata"].get("annotations", {}).get(run_rules.GROUP_ANNOTATION, ""))

    def judge(self, item: Json, items: Sequence[Json], candidates: Sequence[Json], reserved: Reserved) -> Choice:
        """See Kind."""
        held = [run_rules.Reserved(uid_of(each), key_of(each), seat) for each, seat in reserved]
        verdict = run_rules.judge([*items, *candidates], instant(NOW), key_of(item), reserved=held)
        return Choice(set(verdict.scores), {verdict.chosen or ""})


class SharedRuns(Runs):
    """Runs whose label `app` is also their team, so that a new label is a new share. Some are urgent."""

    kinds = Kinds([run_kind(share_by="app")], FOLLOWED)

    def item(self, name: str, shape: str) -> Json:
        """See Kind."""
        made = super().item(name, shape)
        is_urgent = shape in ("large", "avoids x")
        return merge_patch(made, {"metadata": {"labels": {PRIORITY_LABEL: "urgent"}}}) if is_urgent else made


class Pods:
    """Pods on Nodes."""

    items, candidates, seat_field = "Pod", "Node", "name"
    kinds, profile = Kinds([pod_kind(SCHEDULING)], FOLLOWED), POD_PROFILE

    def __init__(self) -> None:
        self.cancel: Json = {"metadata": {"deletionTimestamp": ago(1)}}

    def item(self, name: str, shape: str) -> Json:
        """See Kind."""
        required = "requiredDuringSchedulingIgnoredDuringExecution"
        shapes: dict[str, Json] = {
            "small": {},
            "large": {"cpu": "2", "priority": 1},
            "app=x": {"labels": _X},
            "joins x": {"affinity": {"podAffinity": {required: [term(**_X) | {"topologyKey": RACK}]}}},
            "avoids x": {"affinity": {"podAntiAffinity": {required: [term(**_X) | {"topologyKey": HOST}]}}},
            "picky": {"nodeSelector": {"runtime": "js"}},
            "other namespace": {"namespace": "other", "labels": _X},
        }
        return pod_json(name, **shapes[shape])

    def member(self, name: str, group: str) -> Json:
        """See Kind."""
        return member_pod(name, group)

    def candidate(self, number: int, room: int) -> Json:
        """See Kind."""
        return node_json(f"n{min(number, 2)}", cpu=str(room))

    def resize(self, room: int) -> Json:
        """See Kind."""
        return {"status": {"allocatable": {"cpu": str(room)}}}

    def set_ready(self, *, ready: bool) -> Json:
        """See Kind."""
        return {
            "spec": {"taints": None if ready else [{"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}]}
        }

    def is_ready(self, candidate: Json) -> bool:
        """See Kind."""
        return "taints" not in candidate["spec"]

    takes_members = is_ready

    def capacity(self, candidate: Json) -> Mapping[str, int]:
        """See Kind."""
        return {"cpu": 1000 * int(candidate["status"]["allocatable"]["cpu"])}

    def requests(self, item: Json) -> Mapping[str, int]:
        """See Kind."""
        return {"cpu": 1000 * int(item["spec"]["containers"][0]["resources"]["requests"]["cpu"])}

    def assigned(self, item: Json) -> str:
        """See Kind."""
        return str(item["spec"].get("nodeName", ""))

    def group(self, item: Json) -> str:
        """See Kind."""
        return str(item["spec"].get("schedulingGroup", {}).get("podGroupName", ""))

    def judge(self, item: Json, items: Sequence[Json], candidates: Sequence[Json], reserved: Reserved) -> Choice:
        """See Kind."""
        assumed = [
            merge_patch(each, {"spec": {"nodeName": seat}, "status": {"phase": "Pending"}})
            for each, seat in reserved
            if each is not item and seat_of(self, each) != seat
        ]
        verdict = pod_rules.judge(
            World(list(candidates), [*map(_unrecorded, items), *assumed], {"ns": {}, "other": {}}), item
        )
        return Choice(verdict.feasible, verdict.best)


def _unrecorded(pod: Json) -> Json:
    """A caller's reservation counts while it exists. The nomination that records it is removed only afterwards."""
    is_record = any(condition.get("reason") == "Reserved" for condition in pod["status"].get("conditions") or ())
    return merge_patch(pod, {"status": {"nominatedNodeName": None}}) if is_record else pod


KINDS: Final[Mapping[str, Kind]] = {
    "runs": Runs(),
    "shared runs": SharedRuns(),
    "huge runs": Runs(huge=True),
    "pods": Pods(),
}
