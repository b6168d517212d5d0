"""What must hold where routed Pods meet the placeholders of kube-system. All Pods on those Nodes are of one size."""

from collections.abc import Iterator
from typing import Final

from testkit.oracle.pods.world import Json
from testkit.soaks.churn.checker.preemption import is_eviction
from testkit.soaks.churn.checker.state import Change, State, is_live, namespace_of, node_name, title

SPARE: Final = "example.com/spare"
"""The label and the taint of the placeholders' Nodes."""
SYSTEM_NAMESPACE: Final = "kube-system"
EVICTED: Final = "placeholders evicted for routed Pods"
EVICTED_BESIDE_PENDING: Final = "routed Pods evicted beside a Pending placeholder"


def placeholder_goes_first(state: State, change: Change) -> Iterator[str]:
    """No routed Pod is evicted while the eviction of a placeholder would free as much."""
    if _evicts_routed_pod(change) and (running := running_placeholders(state)):
        yield f"{title(change.before)} was evicted, although the placeholder {title(running[0])} runs"


def milestones(state: State, change: Change) -> Iterator[str]:
    if is_eviction(change) and _is_placeholder(change.before):
        yield EVICTED
    elif _evicts_routed_pod(change) and pending_placeholders(state):
        yield EVICTED_BESIDE_PENDING


def running_placeholders(state: State) -> list[Json]:
    return [pod for pod in _placeholders(state) if node_name(pod)]


def pending_placeholders(state: State) -> list[Json]:
    return [pod for pod in _placeholders(state) if not node_name(pod)]


def _placeholders(state: State) -> list[Json]:
    return [pod for pod in state.all("Pod") if _is_placeholder(pod) and is_live(pod)]


def _evicts_routed_pod(change: Change) -> bool:
    return is_eviction(change) and _selects_spare_nodes(change.before) and not _is_placeholder(change.before)


def _is_placeholder(pod: Json) -> bool:
    return namespace_of(pod) == SYSTEM_NAMESPACE and _selects_spare_nodes(pod)


def _selects_spare_nodes(pod: Json) -> bool:
    return SPARE in pod["spec"].get("nodeSelector", ())
