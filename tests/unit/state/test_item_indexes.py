"""The indexes of items agree with a scan, in the state and in a fork."""

from random import Random

import pytest

from berth_server.objects.candidate import PoolKey
from berth_server.objects.item import is_waiting
from berth_server.state.fork import Fork
from testkit.builders import candidate, item, state_of

NAMESPACES = ("a", "a-b")
RUNTIMES = ("py", "go")
STAGES = ({}, {}, {"on": "p1"}, {"phase": "Succeeded"}, {"terminating": True})


def random_run(rng):
    """Names and UIDs repeat, so a Run may be new, changed or recreated."""
    namespace = rng.choice(NAMESPACES)
    name = rng.choice("rstuv")
    uid = f"{namespace}/{name}/{rng.randrange(2)}"
    return item(name, namespace=namespace, uid=uid, runtime=rng.choice(RUNTIMES), **rng.choice(STAGES))


def assert_waiting_items_are_indexed(state):
    for pool in (PoolKey("Run", namespace, runtime) for namespace in NAMESPACES for runtime in RUNTIMES):
        want = {uid: run for uid, run in state.items.items() if is_waiting(run) and run.pool == pool}
        assert {run.uid: run for run in state.waiting.of_pool(pool)} == want


def fork_of(state, *namespaces):
    fork = Fork()
    list(fork.copy_from(state, set(namespaces)))
    return fork


@pytest.mark.parametrize("number", range(5))
def test_the_indexes_follow_every_change(number):
    rng = Random(number)
    state = state_of()
    for _ in range(200):
        run = random_run(rng)
        if rng.random() < 0.25:
            state.remove_item(run.uid)
        else:
            state.put_item(run)
        assert_waiting_items_are_indexed(state)
        if rng.random() < 0.2:
            list(state.item_names.sort())
            names = [f"{namespace}/{name}" for _, namespace, name in state.item_names.after("Run", "", "", 99)]
            assert names == sorted(f"{run.namespace}/{run.name}" for run in state.items.values())


@pytest.mark.parametrize("number", range(5))
def test_a_rollback_restores_the_waiting_items_of_a_fork(number):
    rng = Random(number)
    state = state_of(candidate(namespace="a"), *(random_run(rng) for _ in range(8)))
    fork = fork_of(state, *NAMESPACES)
    roll_back = fork.checkpoint()
    changes = (
        lambda run: fork.place(run, "a/p1"),
        lambda run: fork.move(run, "a/p1", ()),
        lambda run: fork.terminate(run.uid),
        lambda run: fork.delete(run.uid),
    )
    for _ in range(20):
        for _ in range(5):
            rng.choice(changes)(random_run(rng))
            assert_waiting_items_are_indexed(fork)
        list(roll_back())
        assert fork.items == state.items
        assert_waiting_items_are_indexed(fork)
    assert_waiting_items_are_indexed(state)


def test_a_fork_has_only_those_items_of_other_namespaces_that_occupy_its_candidates():
    guest = item("guest", namespace="other", on="p1", on_uid="ns/p1")
    fork = fork_of(state_of(candidate(), guest, item("waits", namespace="other")), "ns")
    assert list(fork.items) == [guest.uid]
