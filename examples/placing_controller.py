"""A controller that places Runs by a policy of its own: it asks Berth, reserves, prepares, and binds.

    berth-server serve --cluster examples/quickstart.yaml --driver off
    python examples/placing_controller.py --namespace data --once

It keeps no state, so it can be killed at any point: an unbound reservation expires, and every call can be repeated.
"""

import argparse
import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

import berth
from berth.errors import AbortedError, BerthError, NotFoundError, UnavailableError
from berth.v1.resources_pb2 import ObjectKey, Reservation

OWNER = "placing-controller"
HOLD_SECONDS = 60.0
RESYNC_SECONDS = 2.0
TRIES = 3
Prepare = Callable[[Reservation], Awaitable[None]]


async def warm_up(reservation: Reservation) -> None:
    """Prepare the candidate, for example by loading a model. The reservation holds the capacity meanwhile."""
    print(f"{reservation.item.name}: preparing {reservation.candidate.name}")


async def place(client: berth.Client, key: ObjectKey, prepare: Prepare = warm_up) -> str:
    """Place one Run and describe the outcome. Raises BerthError, and whatever `prepare` raises."""
    for _ in range(TRIES - 1):
        # Retry if the capacity was taken, the hold expired, or the Run or the candidate changed.
        with suppress(AbortedError, NotFoundError):
            return await _attempt(client, key, prepare)
    return await _attempt(client, key, prepare)


async def _attempt(client: berth.Client, key: ObjectKey, prepare: Prepare) -> str:
    run = berth.run(key.name, namespace=key.namespace, uid=key.uid)

    scores = await client.score(run, limit=1000)
    if not scores.rows:
        return f"waits: {scores.diagnosis.message}"
    # The policy: fill Runtime Pods in the order of their names, so that the last ones can be scaled down.
    candidate = min((row.candidate for row in scores.rows), key=lambda each: each.name)

    held = (await client.reserve(run, candidate, hold=HOLD_SECONDS, owner_token=OWNER)).reservation
    try:
        await prepare(held)
    except BaseException:
        with suppress(BerthError):  # the hold expires if this fails too
            await client.release(held.id, owner_token=OWNER)
        raise

    bound = await client.bind(held.id, owner_token=OWNER)
    return f"bound to {bound.candidate.name}"


async def reconcile(client: berth.Client, namespace: str) -> None:
    """Try every pending Run once. An error for one Run does not stop the others."""
    async for run in berth.listing.runs(client, namespace=namespace, phases=["Pending"]):
        try:
            print(f"{run.key.name}: {await place(client, run.key)}")
        except BerthError as error:
            print(f"{run.key.name}: skipped: {error}")


async def main(server: str, namespace: str, *, once: bool) -> None:
    """Reconcile until cancelled."""
    async with berth.Client(server) as client:
        await reconcile(client, namespace)
        while not once:
            await asyncio.sleep(RESYNC_SECONDS)
            try:
                await reconcile(client, namespace)
            except UnavailableError as error:
                print(f"Berth is unavailable: {error}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Place the pending Runs of a namespace.")
    parser.add_argument("--server", default="127.0.0.1:50051")
    parser.add_argument("--namespace", default="default")
    parser.add_argument("--once", action="store_true", help="make one pass and exit")
    try:
        asyncio.run(main(**vars(parser.parse_args())))
    except BerthError as failure:
        parser.exit(1, f"error: {failure}\n")
    except KeyboardInterrupt:
        pass
