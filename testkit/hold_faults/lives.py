"""The lives of a hold. Their calls are the rows of the table."""

import math
from dataclasses import dataclass

from berth_server.objects.item import PLACED_BY
from testkit.groups.group_objects import member_pod, pod_group
from testkit.pods import pod_json

TERM = 4.0
PREPARATION = 4.5
"""It is longer than the term, so that no hold outlasts it without renewals."""
BLOCKED_SECONDS = 1.0
"""When the Node becomes free for a hold that waits."""


@dataclass(frozen=True)
class Life:
    """What a holder does, and how that ends without a fault: `want` is "bound", "left", or the reason of an error."""

    name: str
    is_group: bool = False
    node: str | None = None
    wait: float | None = None
    transfers: bool = False
    is_forgotten: bool = False
    """Whether the block begins with a failover to a leader that does not inherit the reservation."""
    loses_its_name: bool = False
    """Whether no leader knows any more the member that named the gang, so that the caller cannot end its turn."""
    preparation: float = PREPARATION
    want: str = "bound"

    def objects(self):
        """Return Pods that fill the Node. For a hold that waits, another Pod fills it at first."""
        mine = {"labels": {PLACED_BY: "me"}, "priority": 10}
        blockers = [pod_json("blocker", cpu="2", on="n1", priority=20)] if self.wait else []
        if self.is_group:
            return [*blockers, pod_group("g", 2, priority=10), *(member_pod(name, **mine) for name in ("a", "b"))]
        return [*blockers, *(pod_json(name, cpu="2", **mine) for name in self.pods)]

    @property
    def pods(self):
        return ["a", "b"] if self.is_group or self.transfers else ["a"]

    @property
    def pods_to_bind(self):
        return ["b"] if self.transfers else self.pods


MAIN_LIVES = (
    Life("item"),
    Life("item that waits", wait=math.inf),
    Life("item that transfers", transfers=True),
    Life("item that waits and transfers", wait=60, transfers=True),
    Life("group", is_group=True),
    Life("group that waits", is_group=True, wait=60),
)
"""Each of their calls is a row."""
OTHER_LIVES = (
    Life("item on a named Node", node="n1"),
    Life("item that is not bound", want="left"),
    Life("item whose wait runs out", wait=0.8, want="NOT_PLACED"),
    Life("item that is not inherited", is_forgotten=True),
    Life("group that is not bound", is_group=True, want="left"),
    Life("group whose wait runs out", is_group=True, wait=0.8, want="NOT_PLACED"),
    Life("group that is not inherited", is_group=True, is_forgotten=True),
)
"""Only those of their calls are rows that the same step of no main life makes."""
