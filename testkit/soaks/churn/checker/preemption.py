"""Invariants of preemption. The members of a gang have its priority."""

import re
from collections.abc import Iterator
from typing import Final

from testkit.oracle.pods.world import Json, labels
from testkit.soaks.churn.checker.state import (
    GANG_LABEL,
    Change,
    State,
    declared_by,
    is_deleted,
    scheduling_reason,
    title,
)

LEASE_NAME: Final = "berth"
_NOTE: Final = re.compile(r"Preempted by \w+ (?P<uid>\S+) on node ")
"""kube-scheduler's wording. If the preemptor is a single Pod, no field of the Event names it."""


class VictimHasLowerPriority:
    """The Event `Preempted` names a preemptor of a higher priority than its victim."""

    def __init__(self) -> None:
        # Either may be gone by the time the Event is written.
        self._priorities: dict[str, int] = {}

    def __call__(self, state: State, change: Change) -> Iterator[str]:
        if change.kind in ("Pod", "PodGroup") and not change.before:
            self._priorities[change.after["metadata"]["uid"]] = _priority(change.after)
            if GANG_LABEL in labels(change.after):
                self._priorities[declared_by(change.after)["metadata"]["uid"]] = _priority(change.after)
        preemptor = preemptor_uid(state, change)
        if preemptor:
            victim = change.after["involvedObject"]
            low, high = self._priorities[victim["uid"]], self._priorities[preemptor]
            if low >= high:
                yield f"{victim['name']} of priority {low} was evicted for {preemptor} of priority {high}"


class VictimFollowsNomination:
    """A Pod becomes a victim only if one of higher priority was nominated during its life.

    This covers the victims whose Event is lost in a fault. The condition on a victim does not name the preemptor.
    """

    def __init__(self) -> None:
        self._outranked: set[str] = set()

    def __call__(self, state: State, change: Change) -> Iterator[str]:
        if change.kind != "Pod":
            return
        if _is_nominated(change.before):
            # The nomination may end with this change, while a write to a victim is still in flight.
            lower = (pod for pod in state.all("Pod") if _priority(pod) < _priority(change.before))
            self._outranked.update(pod["metadata"]["uid"] for pod in lower)
        if is_victim(change.after) and not is_victim(change.before):
            victim = change.after
            outranked = any(_is_nominated(pod) and _priority(pod) > _priority(victim) for pod in state.all("Pod"))
            if not outranked and victim["metadata"]["uid"] not in self._outranked:
                yield f"{title(victim)} became a victim, but no Pod of higher priority was nominated"


class OwedEvents:
    """Every victim gets the Event `Preempted`, unless its leader loses the Lease first: Events wait in its memory."""

    def __init__(self) -> None:
        self.deleted_by_berth: set[str] = set()
        """The UIDs of the Pods whose deletion the webhook has allowed. etcd does not show who deletes a Pod."""
        self.victims: dict[str, str] = {}
        """The titles of the victims that are gone or terminating and have no Event yet, by UID."""

    def follow(self, change: Change) -> None:
        if change.kind == "Lease" and _holder(change.before) not in ("", _holder(change.after)):
            self.deleted_by_berth.clear()
            self.victims.clear()
        elif change.kind == "Event" and change.after.get("reason") == "Preempted":
            self.victims.pop(change.after["involvedObject"]["uid"], None)
        elif is_eviction(change) and change.before["metadata"]["uid"] in self.deleted_by_berth:
            self.victims[change.before["metadata"]["uid"]] = title(change.before)


def is_eviction(change: Change) -> bool:
    return is_victim(change.before) and not is_deleted(change.before) and is_deleted(change.after)


def _holder(lease: Json) -> str:
    """Return the holder of Berth's Lease, or "" for another Lease."""
    is_berths = bool(lease) and lease["metadata"]["name"] == LEASE_NAME
    return lease["spec"].get("holderIdentity", "") if is_berths else ""


def preemptor_uid(state: State, change: Change) -> str:
    """Return the UID that a new Event `Preempted` names, or "". That of a unit's later eviction names none."""
    is_new_event = change.kind == "Event" and not change.before
    note = _NOTE.match(change.after.get("message", "")) if is_new_event else None
    if not note:
        return ""
    # Berth gives each run of a labelled gang a UID that no object has.
    related = change.after.get("related", {})
    declared = state.declared_gang(related.get("namespace", ""), related.get("name", "").partition("-run-")[0])
    return declared["metadata"]["uid"] if declared else note["uid"]


def is_victim(pod: Json) -> bool:
    conditions = pod.get("status", {}).get("conditions", ())
    shown = [(condition["type"], condition["status"], condition.get("reason")) for condition in conditions]
    return ("DisruptionTarget", "True", "PreemptionByScheduler") in shown


def _is_nominated(pod: Json) -> bool:
    """The record of a caller's reservation names its Node too, but is no reason to evict."""
    return bool(pod.get("status", {}).get("nominatedNodeName")) and scheduling_reason(pod) != "Reserved"


def _priority(thing: Json) -> int:
    return thing["spec"].get("priority", 0)
