"""Runs the invariants on each change, and counts what happened, so that an idle run cannot pass."""

from collections import Counter
from collections.abc import Iterator
from typing import Final

from testkit.oracle.pods.world import Json
from testkit.soaks.churn.checker import binds, claims, gangs, placeholders, preemption
from testkit.soaks.churn.checker.state import Change, Invariant, State, minimum_of, node_name

MILESTONES: Final = (
    "Pods bound",
    "Pods of Jobs bound",
    "Pods bound with a selector",
    "Pods bound with a host port",
    "Pods bound with anti-affinity",
    "Pods bound with a static volume",
    "Pods bound with a provisioned volume",
    "Pods bound with devices",
    "gangs that reached their minimum",
    "victims evicted",
    "victims named by an Event",
    "budgets that allowed no disruption",
)
"""Each must happen in every run."""
ROUTED_MILESTONES: Final = (
    placeholders.EVICTED,
    placeholders.EVICTED_BESIDE_PENDING,
    claims.ODD_BOUND,
    claims.ALLOCATED_BESIDE_ODD,
)
"""Each must also happen in a run with routing."""


def invariants() -> dict[str, Invariant]:
    """Return all invariants by name, with no memory of an earlier history."""
    return {
        "capacity": binds.node_has_capacity,
        "filters": binds.filters_pass,
        "device once": claims.device_given_once,
        "parameters": claims.parameters_reach_driver,
        "volume once": claims.volume_given_once,
        "claims ready": claims.claims_are_ready,
        "gang domain": gangs.gang_in_one_domain,
        "gang minimum": gangs.GangStartsWithMinimum(),
        "victim priority": preemption.VictimHasLowerPriority(),
        "victim nomination": preemption.VictimFollowsNomination(),
        "placeholder first": placeholders.placeholder_goes_first,
    }


class Checker:
    """`violations` holds the revision, the invariant and a sentence. `revision` is that of the last change."""

    def __init__(self) -> None:
        self.state = State()
        self.revision = 0
        self.violations: list[tuple[int, str, str]] = []
        self.counts = Counter(dict.fromkeys(MILESTONES, 0))
        self.owed_events = preemption.OwedEvents()
        self.forbidden: set[str] = set()
        """The names of the objects of which the webhook has refused a write for good, other than one of the status."""
        self.split_gangs: set[str] = set()
        """The names of the callers' gangs between whose binds the leader was killed."""
        self._invariants = invariants()

    def check(self, revision: int, change: Change) -> None:
        for name, invariant in self._invariants.items():
            self.violations += [(revision, name, sentence) for sentence in invariant(self.state, change)]
        self.owed_events.follow(change)
        self.counts.update(_milestones(self.state, change))
        self.state.apply(change)
        self.revision = revision


def _milestones(state: State, change: Change) -> Iterator[str]:
    yield from placeholders.milestones(state, change)
    yield from claims.milestones_of_odd_claims(state, change)
    if change.is_bind:
        yield from _milestones_of_bind(state, change.after)
    elif preemption.is_eviction(change):
        yield "victims evicted"
    elif preemption.preemptor_uid(state, change):
        yield "victims named by an Event"
    elif change.kind == "PodDisruptionBudget" and _is_spent(change.after) and not _is_spent(change.before):
        yield "budgets that allowed no disruption"


def _milestones_of_bind(state: State, pod: Json) -> Iterator[str]:
    spec, group = pod["spec"], state.group_of(pod)
    owners = [owner["kind"] for owner in pod["metadata"].get("ownerReferences", ())]
    annotations = [claim.get("metadata", {}).get("annotations", {}) for claim in state.volume_claims(pod)]
    provisioned = ["volume.kubernetes.io/selected-node" in keys for keys in annotations]
    running = [member for member in state.members(group) if node_name(member)] if group else []
    reached = {
        "Pods bound": True,
        "Pods of Jobs bound": "Job" in owners,
        "Pods bound with a selector": "nodeSelector" in spec,
        "Pods bound with a host port": "ports" in spec["containers"][0],
        "Pods bound with anti-affinity": "affinity" in spec,
        "Pods bound with a static volume": not all(provisioned),
        "Pods bound with a provisioned volume": any(provisioned),
        "Pods bound with devices": "resourceClaims" in spec,
        "gangs that reached their minimum": bool(group) and len(running) + 1 == minimum_of(group),
    }
    return (milestone for milestone, is_reached in reached.items() if is_reached)


def _is_spent(budget: Json) -> bool:
    status = budget.get("status", {})
    return status.get("currentHealthy", 0) > 0 and status["disruptionsAllowed"] == 0
