"""PROGRESS after the faults that take too long, or too many Pods, to come up in fifty random steps.

Each history ends with one of them, on a Node of its own, beside whatever the history has left in the queue.
"""

from collections import Counter
from typing import Final

from berth_server.placement.binding.brake import MOST_FAILURES, PROBE_SECONDS
from berth_server.placement.binding.failure_records import MOST_STALLED_OF_WORKLOAD
from berth_server.placement.binding.retries import KEEP_SECONDS
from berth_server.placement.writes.dispatcher import STATUS_SLOTS
from berth_server.queue.backoff import LIMIT
from testkit.machine.fault_rules import REFUSALS
from testkit.machine.holds.world import HoldsWorld
from testkit.machine.preemption.pods import is_terminating, node_of
from testkit.machine.progress import check_waits
from testkit.pods import node_json

_NODE: Final = "troubled"
_PRIORITY: Final = 50
"""Above that of every workload."""


def check_trouble(world: HoldsWorld, coverage: Counter[str], pick: int) -> None:
    """Cause one trouble, end it, and check that work goes on. Then remove its objects."""
    trouble = TROUBLES[pick % len(TROUBLES)]
    node = node_json(_NODE, cpu="2", labels={"pool": _NODE, "disk": "ssd"})
    node["spec"]["taints"] = [{"key": _NODE, "effect": "NoSchedule"}]  # the history's Pods would fill it
    world.cluster.put(node)
    _run(world, 1)
    admit = world.network.admit
    trouble(world)
    world.network.admit = admit
    for pod in world.pods():
        if (pod["spec"].get("nodeSelector") or {}).get("pool") == _NODE:
            world.cluster.remove(pod)
    world.cluster.remove(world.cluster.now("Node")["", _NODE])
    coverage[f"progress after {trouble.__name__}"] += 1


def refusals(world: HoldsWorld) -> None:
    names, sent = [f"refused{number}" for number in range(MOST_FAILURES)], list[str]()
    world.network.admit = lambda name, _: (sent.append(name) or REFUSALS["403"]()) if name in names else None
    _create(world, *names)
    _run(world, 2 * PROBE_SECONDS)
    assert len(names) <= len(sent) < 2 * len(names), f"PROGRESS: {len(sent)} binds of {len(names)} Pods were refused"
    world.network.admit = lambda *_: None
    _expect_bound(world, names, PROBE_SECONDS + LIMIT)


def stalls(world: HoldsWorld) -> None:
    names = [f"slow{number}" for number in range(MOST_STALLED_OF_WORKLOAD)]
    world.network.held = True
    _create(world, *names)
    world.loop.run_for(1)
    _create(world, "behind")
    world.loop.run_for(1)
    _expect_bound(world, [*names, "behind"], 1)


def hanging_messages(world: HoldsWorld) -> None:
    world.network.held = True
    _create(world, *(f"huge{number}" for number in range(3 * STATUS_SLOTS)), cpu=9, preemptionPolicy="Never")
    world.loop.run_for(2)
    _create(world, "small")
    world.loop.run_for(1)
    assert any(write.target == _NODE for write in world.network.writes), "PROGRESS: a bind waits for messages"
    _expect_bound(world, ["small"], 1)


def a_lost_message(world: HoldsWorld) -> None:
    world.network.held = True
    _create(world, "huge", cpu=9, preemptionPolicy="Never")
    world.loop.run_for(1)
    (write,) = (write for write in world.network.writes if write.ref.name == "huge")
    world.network.lose(write)
    _run(world, 2)
    assert _pod(world, "huge")["status"].get("conditions"), "PROGRESS: a Pod never shows why it waits"


def an_abandoned_retry(world: HoldsWorld) -> None:
    world.network.admit = lambda name, _: REFUSALS["403"]() if name == "owner" else None
    _create(world, "owner", cpu=2, selects={"disk": "ssd"})
    _run(world, 1)
    world.cluster.edit(world.cluster.now("Node")["", _NODE], {"metadata": {"labels": {"disk": None}}})
    _create(world, "next", cpu=2)
    _expect_bound(world, ["next"], KEEP_SECONDS + LIMIT)


def a_lost_place(world: HoldsWorld) -> None:
    _create(world, "victim", cpu=2, priority=0, on=_NODE)
    _create(world, "urgent", cpu=2)
    _run(world, 2)
    world.safety.excuse(_PRIORITY + 1)  # no promise holds against another scheduler
    _create(world, "taker", cpu=2, priority=0, on=_NODE, scheduler="default-scheduler")
    world.cluster.remove(_pod(world, "victim"))
    _run(world, world.config.repeat_pause - 1)
    assert not is_terminating(_pod(world, "taker")), "ONCE: a preemptor evicts again where it has lost its place"
    _run(world, 3 * LIMIT)
    assert is_terminating(_pod(world, "taker")), "PROGRESS: preemption stays paused"
    world.cluster.remove(_pod(world, "taker"))
    _expect_bound(world, ["urgent"], 1)


TROUBLES: Final = (refusals, stalls, hanging_messages, a_lost_message, an_abandoned_retry, a_lost_place)


def _create(world, *names, cpu=0, priority=_PRIORITY, selects=None, **more):
    more |= {"nodeSelector": {"pool": _NODE, **(selects or {})}, "tolerations": [{"operator": "Exists"}]}
    for name in names:
        world.create(priority, cpu, name=name, labels={"app": _NODE}, **more)


def _pod(world, name):
    return world.cluster.now("Pod")["ns", name]


def _run(world, seconds):
    world.settle(seconds)
    check_waits(world.replica)


def _expect_bound(world, names, seconds):
    _run(world, seconds)
    waiting = [name for name in names if not node_of(_pod(world, name))]
    assert not waiting, f"PROGRESS: {waiting[0]} fits, and is not bound {seconds:g} s after the fault has ended"
