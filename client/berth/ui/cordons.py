"""Finds the Nodes that are cordoned, or that Kubernetes has tainted for a condition such as not-ready.

ListCandidates calls these Nodes available, because a Pod may tolerate that. So this filters a Pod without requests.
"""

import re
from typing import Final

from berth import listing
from berth.client import Client
from berth.errors import BerthError

_TAINT: Final = re.compile(r"taint \{([^:]+):")
_CONDITION: Final = "node.kubernetes.io/"
_MAX_ROUNDS: Final = 3


async def cordons(client: Client, namespace: str, tolerated: set[str]) -> dict[str, str]:
    """Return the reason for each such Node by name, such as `Cordoned` or `NotReady`.

    A rejection names only the first taint, so the Pod tolerates other taints once it has seen them. They are added to
    `tolerated`, which the caller keeps for the next call.
    """
    found: dict[str, str] = {}
    for _ in range(_MAX_ROUNDS):
        known = len(tolerated)
        tolerations = [{"key": key, "operator": "Exists"} for key in sorted(tolerated)]
        spec = {"containers": [{"name": "probe", "image": "probe"}], "tolerations": tolerations}
        probe = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "probe", "namespace": namespace}, "spec": spec}
        try:
            async for row in listing.verdicts(client, probe):
                for each in row.rejections:
                    taint = _TAINT.search(each.detail) if each.reason == "UntoleratedTaint" else None
                    if each.reason == "NodeUnschedulable":
                        found[row.candidate.name] = "Cordoned"
                    elif taint and taint[1].startswith(_CONDITION):
                        found[row.candidate.name] = taint[1].removeprefix(_CONDITION).title().replace("-", "")
                    elif taint:
                        tolerated.add(taint[1])
        except BerthError as error:
            if error.reason != "STALE_EPOCH":  # a Node came or went between two pages
                raise
        else:
            if len(tolerated) == known:
                break
    return found
