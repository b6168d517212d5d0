"""Starts a service on a few random Pods and Nodes, and lets the service advance in a random order."""

from random import Random

from testkit.harness import Harness
from testkit.pods import stage
from testkit.property.pod_weather import random_node, random_pod, related


async def start_random_cluster(rng: Random) -> Harness:
    """Start a service with two random Nodes and three random Pods."""
    nodes = [random_node(rng, f"n{number}", f"n{number}-0") for number in range(2)]
    pods = [random_pod(rng, f"p{number}", f"pod-0-{number}") for number in range(3)]
    return await stage(*nodes, *related(), *pods)


async def take_random_step(rng: Random, harness: Harness) -> None:
    """Take one random step in Berth: run a driver batch, advance a write, deliver events, or advance the clock."""
    store = harness.store
    match rng.choice(("drive", "drive", "write", "write", "late", "pump", "pump", "time")):
        case "drive":
            await harness.driver.step(wait=0)
            await harness.rest()
        case "write" if store.writes:
            write = rng.choice(store.writes)
            if write.landed is None and rng.random() < 0.5:
                await store.land(write)
            elif rng.random() < 0.7:
                await store.answer(write)
            else:
                store.lose(write)
            await harness.rest()
        case "late" if store.late:
            await store.land(rng.choice(store.late))
        case "pump":
            harness.pump(count=rng.randrange(1, 4))
        case "time":
            await harness.advance(rng.choice((0.1, 1, 15)))
        case _:
            pass
