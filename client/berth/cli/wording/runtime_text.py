"""Words a row of ListRuntimes, for `berth get`, `berth describe` and the web page."""

from collections.abc import Mapping
from typing import TYPE_CHECKING

from berth.amounts import listed
from berth.durations import span

if TYPE_CHECKING:
    from berth.v1.inspection_service_pb2 import RuntimeBacklog, RuntimeShare, RuntimeSummary


def pods(runtime: "RuntimeSummary") -> str:
    """Count the Pods that are in order, and all Pods: `7/8`."""
    return f"{runtime.pods - sum(runtime.pod_states.values())}/{runtime.pods}"


def counts(by_word: Mapping[str, int]) -> str:
    """List counts, the largest first: `2 Draining, 1 Unclaimed`."""
    words = sorted(by_word, key=lambda word: (-by_word[word], word))
    return ", ".join(f"{by_word[word]} {word}" for word in words)


def oldest_wait(backlog: "RuntimeBacklog | RuntimeShare") -> str:
    """Format the age of the oldest waiting Run, or return "" if none waits."""
    return span(backlog.oldest_wait.seconds) if backlog.waiting else ""


def lacking_count(backlog: "RuntimeBacklog") -> str:
    """Format the number of lacking Pods. An estimate reads `~20`."""
    return f"~{backlog.lacking_pods}" if backlog.estimated else str(backlog.lacking_pods)


def lacking_pods(backlog: "RuntimeBacklog") -> str:
    """Describe the lacking Pods, as in `about 20 Pods of capacity gpu=1, runs=8`, or return "" if there are none."""
    if not backlog.lacking_pods:
        return ""
    count = f"about {backlog.lacking_pods}" if backlog.estimated else str(backlog.lacking_pods)
    noun = "Pod" if backlog.lacking_pods == 1 else "Pods"
    return f"{count} {noun} of capacity {listed(backlog.pod_capacity)}"


def team(share: "RuntimeShare") -> str:
    """Return the name of a share. No label value has parentheses."""
    return share.name or "(no label)"
