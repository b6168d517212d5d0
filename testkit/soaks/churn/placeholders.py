"""Placeholders in kube-system, which kube-scheduler places, and routed Pods that must preempt beside them.

They have two Nodes of their own, and a routed Pod arrives there only when both are full. Otherwise the two schedulers
would race for free capacity, and the checker could no longer blame Berth for a Node that is over capacity.
"""

from itertools import count
from random import Random
from typing import Final

from testkit.cluster.api import JSON
from testkit.cluster.berth import until
from testkit.cluster.kubelet import Kubelet
from testkit.cluster.realistic.plan import manifest
from testkit.soaks.churn import site, workloads
from testkit.soaks.churn.checker.placeholders import SPARE, SYSTEM_NAMESPACE, pending_placeholders, running_placeholders
from testkit.soaks.churn.checker.state import State, key_of, node_name, title
from testkit.soaks.churn.client import Client
from testkit.soaks.churn.faults import PATIENCE

_NODES: Final = ("spare-0", "spare-1")
_SLOTS: Final = 4
"""The two Nodes have capacity for this many Pods, which are all of one size."""


def _spec(priority: str) -> JSON:
    main = {"name": "main", "image": "main", "resources": {"requests": {"cpu": "2"}}}
    place = {"nodeSelector": {SPARE: ""}, "tolerations": [{"key": SPARE}]}
    return {"containers": [main], "priorityClassName": priority, **place}


async def build(client: Client, kubelet: Kubelet) -> None:
    """Create the Nodes, and one placeholder more than fits, so that one is always Pending."""
    for node in _NODES:
        await site.add_dedicated_node(client, kubelet, node, SPARE)
    await client.create(manifest("PriorityClass", "placeholder", value=-1))
    await client.create(workloads.deployment("placeholder", SYSTEM_NAMESPACE, _SLOTS + 1, _spec("placeholder")))


async def displace(client: Client, state: State, rng: Random) -> None:
    """Until cancelled: fill the Nodes with routed Pods, preempt one of those too, and let the placeholders return."""
    serials = count()
    while True:
        await until(lambda: _is_full(state), "the placeholders have filled their Nodes", patience=PATIENCE)
        # The first four take the places of placeholders. The fifth finds only routed Pods, of which one is low.
        priorities = ["low", *rng.choices(list(site.PRIORITIES), k=_SLOTS - 1), "high"]
        pods = [
            workloads.bare_pod(f"displacer-{next(serials)}", rng.choice(site.NAMESPACES), _spec(priority))
            for priority in priorities
        ]
        for pod in pods:
            await client.create(pod)
            await _see_bound(state, pod)
        for pod in pods:
            await client.delete(pod)


def _is_full(state: State) -> bool:
    return len(running_placeholders(state)) == _SLOTS and bool(pending_placeholders(state))


async def _see_bound(state: State, pod: JSON) -> None:
    what = f"{title(pod)} has preempted beside the placeholders"
    await until(lambda: bool(node_name(state.get("Pod", *key_of(pod)))), what, patience=PATIENCE)
