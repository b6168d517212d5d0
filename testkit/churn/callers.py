"""Controllers that place their own Pods and gangs with the SDK's `hold`, beside the driver.

A reservation must bind, or its caller must be told a cause that can have occurred.
"""

import asyncio
from collections import Counter
from itertools import count
from random import Random
from typing import Final

import berth
from berth.errors import DeadlineExceededError, UnavailableError
from testkit.churn import workloads
from testkit.churn.checker.state import State
from testkit.churn.client import Client
from testkit.churn.replicas import Replicas

_AT_ONCE: Final = 2
_OF_FAULTS: Final = ("BindFailed", "Expired", "NewLeader", "no answer")
"""A frozen leader answers no renewal, and lets the reservation expire when it wakes."""


class Callers:
    """`told` counts the reservations by their end."""

    def __init__(self, replicas: Replicas, state: State, rng: Random, *, has_faults: bool) -> None:
        self._replicas, self._state, self._rng = replicas, state, rng
        self._has_faults = has_faults
        self._serials = count()
        self.told = Counter[str]()
        self.is_over = False

    async def run(self, client: Client) -> None:
        """Place one workload after another, until `is_over`. None is left behind."""
        async with berth.Client(self._replicas.service, deadline=30) as sdk:
            await asyncio.gather(*(self._one_by_one(client, sdk) for _ in range(_AT_ONCE)))

    async def _one_by_one(self, client: Client, sdk: berth.Client) -> None:
        while not self.is_over:
            workload = workloads.for_caller(self._rng, next(self._serials))
            for raw in workload.objects:
                await client.create(raw)
            await asyncio.sleep(0.5)
            leaders = self._replicas.started
            if told := await self._place(sdk, workload):
                allowed = ["Bound", *["Revoked"] * (workload.pod["priorityClassName"] != "high")]
                # A busy machine can cost a leader its Lease even without faults.
                is_troubled = self._has_faults or self._replicas.started > leaders
                assert told in allowed or (is_troubled and told in _OF_FAULTS), f"{workload.name} is told {told}"
                self.told[told] += 1
            for raw in reversed(workload.objects):
                await client.delete(raw)

    async def _place(self, sdk: berth.Client, workload: workloads.Workload) -> str:
        """Return how the reservation has ended, or "" if there was none."""
        pod, held = self._state.get("Pod", workload.namespace, f"{workload.name}-0"), None
        if not pod:
            return ""
        item = berth.pod(f"{workload.name}-0", namespace=workload.namespace, uid=pod["metadata"]["uid"])
        try:
            async with (sdk.hold_group if workload.size > 1 else sdk.hold)(item) as held:
                await asyncio.sleep(self._rng.uniform(0, 4))
                return "BindFailed" if getattr(await held.bind(), "failed", 0) else "Bound"
        except berth.BerthError as error:
            if held is None:
                return ""
            is_open = isinstance(error, UnavailableError | DeadlineExceededError) or error.reason == "BIND_IN_PROGRESS"
            return error.cause or ("no answer" if is_open else f"no cause: {error.reason} {error}")
