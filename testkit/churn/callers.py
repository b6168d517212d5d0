"""Controllers that place their own Pods and gangs with the SDK's `hold`, beside the driver.

RELY: a reservation binds, or its caller gets the real cause of the loss. TURN: a freed place goes to the caller that
waits for it, and not to a lower priority.
"""

import asyncio
import time
from collections import Counter
from contextlib import suppress
from itertools import count
from random import Random
from typing import Final

import berth
from berth.errors import DeadlineExceededError, NotFoundError, NotPlacedError, UnavailableError
from berth.items import ItemLike
from testkit.churn import workloads
from testkit.churn.checker.checking import Checker
from testkit.churn.checker.preemption import LEASE_NAME
from testkit.churn.checker.state import key_of, node_name, scheduling_reason, title
from testkit.churn.client import Client
from testkit.churn.faults import PATIENCE
from testkit.churn.replicas import Replicas
from testkit.cluster.api import JSON
from testkit.cluster.berth import until

_AT_ONCE: Final = 2
_TERM: Final = 30
_WAIT_SECONDS: Final = 10
_IN_TURN: Final = "callers served before a lower priority"
_PASSED_ON: Final = "reservations passed on"
_NO_ANSWER: Final = "no answer"
_NOT_RESERVED: Final = (DeadlineExceededError, NotFoundError, NotPlacedError, UnavailableError)


class Callers:
    """`told` counts the reservations by their end. The callers add their own milestones to those of the checker."""

    def __init__(self, replicas: Replicas, checker: Checker, rng: Random, *, has_faults: bool) -> None:
        self._replicas, self._checker, self._rng = replicas, checker, rng
        self._has_faults = has_faults
        self._serials = count()
        self.told = Counter[str]()
        self.is_over = False

    async def run(self, client: Client) -> None:
        """Place one workload after another, until `is_over`. None is left behind. One SDK client renews for all."""
        self._checker.counts.update({_IN_TURN: 0, _PASSED_ON: 0})
        async with berth.Client(f"127.0.0.1:{self._replicas.service.port}", deadline=30) as sdk:
            await asyncio.gather(self._contests(client, sdk), *(self._one_by_one(client, sdk) for _ in range(_AT_ONCE)))

    def _leader(self) -> list[str]:
        leases = (lease for lease in self._checker.state.all("Lease") if lease["metadata"]["name"] == LEASE_NAME)
        return [lease["spec"].get("holderIdentity") for lease in leases]

    def _now(self, pod: JSON) -> JSON:
        return self._checker.state.get("Pod", *key_of(pod))

    # --- RELY -----------------------------------------------------------------------------------------------------

    async def _one_by_one(self, client: Client, sdk: berth.Client) -> None:
        while not self.is_over:
            workload = workloads.for_caller(self._rng, next(self._serials))
            for raw in workload.objects:
                await client.create(raw)
            await asyncio.sleep(0.5)
            leader, began = self._leader(), time.monotonic()
            if told := await self._place(sdk, workload):
                has_occurred = {
                    "Bound": True,
                    "Revoked": workload.pod["priorityClassName"] != "high",
                    "BindFailed": any(name.startswith(f"{workload.name}-") for name in self._checker.forbidden),
                    "Expired": time.monotonic() - began > _TERM and self._leader() != leader,
                    "NewLeader": self._leader() != leader,
                    # A busy machine can cost a leader its Lease even without faults.
                    _NO_ANSWER: self._has_faults or self._leader() != leader,
                }
                assert has_occurred.get(told), f"RELY: {workload.name} got the cause {told}"
                self.told[told] += 1
                if workload.name in self._checker.split_gangs:
                    self._checker.counts[f"gangs that a crash split, then told {told}"] += 1
            for raw in reversed(workload.objects):
                await client.delete(raw)

    async def _place(self, sdk: berth.Client, workload: workloads.Workload) -> str:
        """Return how the reservation has ended, or "" if there was none."""
        pods, held = [raw for raw in workload.objects if raw["kind"] == "Pod"], None
        has_stand_in = len(pods) > workload.size
        # A stand-in is never bound, so its preemption would count as one in vain.
        wait = 0 if has_stand_in else self._rng.choice((0, _WAIT_SECONDS))
        hold = sdk.hold_group if workload.size > 1 else sdk.hold
        try:
            async with hold(_named(pods[0]), hold=_TERM, wait=wait) as held:
                await asyncio.sleep(self._rng.uniform(0, 4))
                if has_stand_in:
                    await held.transfer(_named(pods[1]))
                    self._checker.counts[_PASSED_ON] += 1
                for member in getattr(await held.bind(), "members", ()):
                    if member.HasField("failure"):
                        metadata = member.failure.metadata
                        return _NO_ANSWER if "kept" in metadata else metadata.get("cause", "BindFailed")
        except berth.BerthError as error:
            if held is None:
                return ""
            is_open = isinstance(error, UnavailableError | DeadlineExceededError) or "kept" in error.metadata
            return error.cause or (_NO_ANSWER if is_open else f"no cause: {error.reason} {error}")
        return "Bound"

    # --- TURN -----------------------------------------------------------------------------------------------------

    async def _contests(self, client: Client, sdk: berth.Client) -> None:
        while not self.is_over:
            running, rival, waiter = workloads.contestants(self._rng, next(self._serials))
            for pod in (running, rival, waiter):
                await client.create(pod)
            freeing = asyncio.create_task(self._free(client, running, waiter))
            leader = self._leader()
            try:
                with suppress(*_NOT_RESERVED):
                    async with sdk.hold(_named(waiter), wait=2 * _WAIT_SECONDS):
                        # If the rival was bound, the waiter has evicted it since.
                        is_in_turn = bool(self._now(rival)) and not node_name(self._now(rival))
                        # A caller may need longer to leave a frozen leader than the next one keeps its turn.
                        assert is_in_turn or self._leader() != leader, f"TURN: {title(waiter)} is overtaken"
                        self._checker.counts[_IN_TURN] += is_in_turn
                        await client.delete(rival)
            finally:
                freeing.cancel()
            for pod in (rival, waiter, running):
                await client.delete(pod)
            await asyncio.sleep(2)

    async def _free(self, client: Client, running: JSON, waiter: JSON) -> None:
        def is_in_line() -> bool:
            return scheduling_reason(self._now(waiter)) == "Unschedulable"

        await until(is_in_line, "the caller is in line", patience=PATIENCE)
        await client.delete(running)


def _named(pod: JSON) -> ItemLike:
    return berth.pod(pod["metadata"]["name"], namespace=pod["metadata"]["namespace"])
