"""Follows each of Berth's preemptions to its end, and counts what was given twice beside another scheduler."""

from collections import Counter, defaultdict
from dataclasses import dataclass, replace
from typing import Final

from testkit.oracle.pods.filters import rejections
from testkit.oracle.pods.world import Json
from testkit.soaks.churn.checker import binds, claims
from testkit.soaks.churn.checker.preemption import is_eviction, preemptor_uid
from testkit.soaks.churn.checker.state import Change, State, is_deleted, node_name, title, with_claim_names

BOUND: Final = "bound"
LOST: Final = "lost their place"
OUTRANKED: Final = "displaced by a higher priority"
UNFINISHED: Final = "deleted while they waited"
_DECISION: Final = "berth.dev/decision-id"


@dataclass
class _Nomination:
    """The time for which a Pod, or any member of a gang, is nominated."""

    began: int
    priority: int
    nodes: set[str]
    must_postpone: bool = False
    result: str = ""
    intrusion: str = ""
    """Describes the bind of an equal or lower priority, after which the preemptor no longer fitted."""


class Outcomes:
    """`twice` counts the Nodes and devices that were given twice."""

    def __init__(self) -> None:
        self.twice = Counter({"Nodes": 0, "Nodes by a preemption": 0, "devices": 0})
        self._nominations: dict[str, list[_Nomination]] = defaultdict(list)
        """By the UID of the Pod or its PodGroup."""
        self._evicted_at: dict[str, int] = {}
        self._last_eviction: dict[str, int] = {}
        """By Node."""
        self._victims: dict[tuple[str, str], list[str]] = defaultdict(list)
        """By the preemptor's UID and the decision."""
        self._last_bind_preempted: dict[str, bool] = {}

    def follow(self, revision: int, state: State, change: Change) -> None:
        """`state` is that before the change."""
        self.twice["devices"] += len(list(claims.device_given_once(state, change)))
        if change.kind == "Pod" and change.before:
            self._follow_pod(revision, state, change)
        elif preemptor := preemptor_uid(state, change):
            # kube-scheduler's Events name no decision.
            decision = change.after["metadata"].get("annotations", {}).get(_DECISION)
            if decision:
                self._victims[preemptor, decision].append(change.after["involvedObject"]["uid"])

    def results(self) -> tuple[Counter[str], Counter[str]]:
        """Count the preemptions by how they ended, and their evictions likewise."""
        preemptions, evictions, rewarded = Counter[str](), Counter[str](), set()
        began = {key: min(map(self._evicted_at.__getitem__, victims)) for key, victims in self._victims.items()}
        for key in sorted(began, key=began.__getitem__, reverse=True):
            *_, nomination = (past for past in self._nominations[key[0]] if past.began < began[key])
            # If a preemptor evicts again during one nomination, the earlier evictions were in vain.
            result = LOST if id(nomination) in rewarded else nomination.result or LOST
            result = OUTRANKED if result == LOST and nomination.must_postpone else result
            rewarded.add(id(nomination))
            preemptions[result] += 1
            evictions[result] += len(self._victims[key])
        return preemptions, evictions

    def displaced(self) -> list[str]:
        """Return a sentence for each preemptor that lost its place to an equal or lower priority."""
        nominations = (past for history in self._nominations.values() for past in history)
        return [
            past.intrusion for past in nominations if past.intrusion and past.result == LOST and not past.must_postpone
        ]

    def _follow_intrusion(self, state: State, bound: Json) -> None:
        for pod in state.all("Pod"):
            is_nominee = _nominated(pod) == node_name(bound) and pod["spec"]["schedulerName"] == "berth"
            if not is_nominee or title(pod) == title(bound) or pod["spec"]["priority"] < bound["spec"]["priority"]:
                continue
            world = state.world()
            staying = [other for other in world.pods if not is_deleted(other)]
            after = replace(world, pods=[*staying, with_claim_names(bound)])
            history = self._nominations[(state.group_of(pod) or pod)["metadata"]["uid"]]
            if (
                history
                and self._has_victims(state, pod)
                and any(rejections(after, with_claim_names(pod), state.node_of(bound)))
            ):
                history[-1].intrusion = f"{title(bound)} took the place of {title(pod)} on {node_name(bound)}"

    def _follow_pod(self, revision: int, state: State, change: Change) -> None:
        pod, before, after = change.before, _nominated(change.before), _nominated(change.after)
        is_berths = pod["spec"]["schedulerName"] == "berth"
        if is_eviction(change):
            self._evicted_at[pod["metadata"]["uid"]] = self._last_eviction[node_name(pod)] = revision
        if change.is_bind:
            self._follow_bind(state, change, has_preempted=is_berths and bool(before) and self._has_victims(state, pod))
        if change.is_bind or after != before:
            self._outrank(pod, node_name(change.after) if change.is_bind else after)
        if not is_berths or after == before:
            return
        history = self._nominations[(state.group_of(pod) or pod)["metadata"]["uid"]]
        if after and (not history or history[-1].result):
            history.append(_Nomination(revision, pod["spec"]["priority"], set()))
        if after:
            history[-1].nodes.add(after)
        elif not history[-1].result:
            is_gone = not change.after or _is_abandoned(state, pod)
            history[-1].result = BOUND if change.is_bind else UNFINISHED if is_gone else LOST

    def _follow_bind(self, state: State, change: Change, *, has_preempted: bool) -> None:
        node = node_name(change.after)
        self._follow_intrusion(state, change.after)
        if any(binds.node_has_capacity(state, change)):
            self.twice["Nodes"] += 1
            self.twice["Nodes by a preemption"] += has_preempted or self._last_bind_preempted.get(node, False)
        self._last_bind_preempted[node] = has_preempted

    def _has_victims(self, state: State, pod: Json) -> bool:
        """Whether a Pod was evicted from one of its Nodes since its nomination. Waiting for a claim nominates too."""
        nomination = self._nominations[(state.group_of(pod) or pod)["metadata"]["uid"]][-1]
        return any(self._last_eviction.get(node, 0) > nomination.began for node in nomination.nodes)

    def _outrank(self, pod: Json, node: str) -> None:
        for *_, latest in filter(None, self._nominations.values()):
            if not latest.result and node in latest.nodes and pod["spec"]["priority"] > latest.priority:
                latest.must_postpone = True


def _nominated(pod: Json) -> str:
    return pod.get("status", {}).get("nominatedNodeName", "")


def _is_abandoned(state: State, pod: Json) -> bool:
    """Whether the Pod's PodGroup has been deleted."""
    group = state.group_of(pod)
    return bool(group) and group not in state.gangs()
