"""Invariants of a Pod's Node at the moment of the bind.

A late view cannot excuse a violation: Nodes do not change in a run, and a Pod that the scheduler has not yet seen
leaving only makes it more careful. That would not hold for Pod affinity or topology spread, which no workload has.
"""

from collections.abc import Iterator

from testkit.oracle.pods.filters import lacks, rejections
from testkit.soaks.churn.checker.state import Change, State, node_name, title, with_claim_names


def node_has_capacity(state: State, change: Change) -> Iterator[str]:
    """No bind over-commits a Node. A terminating Pod counts until it has ended."""
    if change.is_bind:
        pod = change.after
        for resource in lacks(state.world(), pod, state.node_of(pod)):
            yield f"the bind of {title(pod)} over-commits {resource} on {node_name(pod)}"


def filters_pass(state: State, change: Change) -> Iterator[str]:
    """The Node passes the other filters: selectors, taints, ports, anti-affinity, volume topology and attach limits."""
    if change.is_bind:
        pod = with_claim_names(change.after)
        for rejection in rejections(state.world(), pod, state.node_of(pod)):
            if rejection.plugin != "NodeResourcesFit":
                yield f"{title(pod)} was bound to {node_name(pod)} despite {rejection.reason}"
