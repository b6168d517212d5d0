"""Invariants of preemption. The members of a gang have its priority."""

from collections.abc import Iterator

from testkit.churn.checker.state import Change, State, title
from testkit.oracle.pods.world import Json


class VictimHasLowerPriority:
    """The Event `Preempted` names a preemptor of a higher priority than its victim."""

    def __init__(self) -> None:
        # Either may be gone by the time the Event is written.
        self._priorities: dict[str, int] = {}

    def __call__(self, state: State, change: Change) -> Iterator[str]:
        if change.kind in ("Pod", "PodGroup") and not change.before:
            self._priorities[change.after["metadata"]["uid"]] = _priority(change.after)
        if is_preempted_event(change):
            victim, preemptor = change.after["involvedObject"], change.after["related"]
            low, high = self._priorities[victim["uid"]], self._priorities[preemptor["uid"]]
            if low >= high:
                yield f"{victim['name']} of priority {low} was evicted for {preemptor['name']} of priority {high}"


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


def is_preempted_event(change: Change) -> bool:
    return change.kind == "Event" and not change.before and change.after.get("reason") == "Preempted"


def is_victim(pod: Json) -> bool:
    conditions = pod.get("status", {}).get("conditions", ())
    shown = [(condition["type"], condition["status"], condition.get("reason")) for condition in conditions]
    return ("DisruptionTarget", "True", "PreemptionByScheduler") in shown


def _is_nominated(pod: Json) -> bool:
    return bool(pod.get("status", {}).get("nominatedNodeName"))


def _priority(thing: Json) -> int:
    return thing["spec"].get("priority", 0)
