"""Fuzzes Simulate with almost valid requests. The fully random ones of the soak `fuzz` rarely pass the decoder."""

from collections import Counter
from typing import Any

import pytest

import berth
from berth import whatif
from berth_server.api.errors import PlacementError
from testkit.builders import runtime_pod
from testkit.calls.simulating import observable, simulate
from testkit.forecasting.mixed_cluster import CLUSTER, NEW_GANG, WAITING_GANG
from testkit.groups.group_objects import stage
from testkit.soaks.fuzz import Fuzzer

NAMED: tuple[Any, ...] = (
    "ns/busy",
    "ns/waits",
    WAITING_GANG,
    *(berth.pod(name, namespace="ns") for name in ("p1", "g-0", "old-0")),
)
CANDIDATES = (whatif.node("n1"), whatif.runtime_pod("p1", namespace="ns"), whatif.runtime_pod("p1"), whatif.node())
QUANTITIES = ("0", "1", "3", "1n", "9Ei", "1e30", "x")


@pytest.mark.costly
async def test_every_request_gets_an_answer_or_a_refusal(seed: int) -> None:
    """Damaged manifests, extreme capacities, and changes that remove what other changes or the steps name."""
    fuzzer, seen = Fuzzer(seed), Counter[str]()
    rng, harness = fuzzer.random, await stage(*CLUSTER, runtime_pod(namespace="default", capacity={"gpu": 2}))
    await harness.advance(1)
    before = observable(harness)
    for _ in range(400):
        steps, changes = [], []
        for _ in range(rng.randint(1, 2)):
            what = [*NAMED, NEW_GANG, *(fuzzer.manifest() for _ in range(4))]
            steps.append(whatif.step(rng.choice(what), rng.choice((None, None, 3))))
        for key in rng.choices(CANDIDATES, (4, 4, 4, 1), k=rng.randint(0, 3)):
            capacity = {rng.choice(("cpu", "memory", "runs", "example.com/x")): rng.choice(QUANTITIES)}
            removals = whatif.without(key), whatif.without(rng.choice(NAMED))
            changes.append(
                rng.choice((whatif.add(key, 2, capacity), whatif.resize(key, capacity), whatif.cordon(key), *removals))
            )
        try:
            await simulate(harness, *steps, changes=changes)
            seen["answered"] += 1
        except PlacementError:
            seen["refused"] += 1
    assert observable(harness) == before
    assert min(seen["answered"], seen["refused"]) > 50, seen
