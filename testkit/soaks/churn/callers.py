"""Controllers that place their own Pods and gangs with the SDK's `hold`, beside the driver.

RELY: a reservation binds, or its caller gets the real cause of the loss. TURN: a freed place goes to the caller that
waits for it, and not to a lower priority. All calls have a token, and an error that passes may end a hold only at its
deadline.
"""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from itertools import count
from random import Random
from typing import Final

import berth
from berth.errors import NotFoundError, NotPlacedError, PermissionDeniedError, UnauthenticatedError
from berth.items import ItemLike
from testkit.cluster.api import JSON
from testkit.cluster.berth import until
from testkit.soaks.churn import workloads
from testkit.soaks.churn.accounts import Accounts
from testkit.soaks.churn.checker.checking import Checker
from testkit.soaks.churn.checker.preemption import LEASE_NAME
from testkit.soaks.churn.checker.state import key_of, node_name, scheduling_reason, title
from testkit.soaks.churn.client import Client
from testkit.soaks.churn.faults import PATIENCE
from testkit.soaks.churn.replicas import Replicas

_AT_ONCE: Final = 2
_TERM: Final = 30
_LONGEST_TERM: Final = 120
_WAIT_SECONDS: Final = 10
_DEADLINE: Final = 30
_LAST_PAUSE: Final = 5
"""The SDK gives up this long before a deadline at most, if no time is left for a pause and another try."""
_THROUGH_OUTAGE: Final = "holds bound through a restart of the API server"
_IN_TURN: Final = "callers served before a lower priority"
_PASSED_ON: Final = "reservations passed on"
_NO_ANSWER: Final = "no answer"


class Callers:
    """`told` counts the reservations by their end. The callers add their own milestones to those of the checker."""

    def __init__(
        self, replicas: Replicas, checker: Checker, accounts: Accounts, rng: Random, *, has_faults: bool
    ) -> None:
        self._replicas = replicas
        self._checker = checker
        self._accounts = accounts
        self._rng = rng
        self._client: Client | None = None
        self._has_faults = has_faults
        self._serials = count()
        self.told = Counter[str]()
        self.is_over = False

    async def run(self, client: Client) -> None:
        """Place one workload after another, until `is_over`. None is left behind. One SDK client renews for all."""
        self._checker.counts.update({_IN_TURN: 0, _PASSED_ON: 0})
        self._client = client
        async with await self._new_sdk(client, _DEADLINE) as sdk, asyncio.TaskGroup() as tasks:
            tasks.create_task(self._contests(client, sdk))
            for _ in range(_AT_ONCE):
                tasks.create_task(self._one_by_one(client, sdk))

    async def _new_sdk(self, client: Client, deadline: float) -> berth.Client:
        credentials = await self._accounts.new(client)
        return berth.Client(f"localhost:{self._replicas.service.port}", credentials=credentials, deadline=deadline)

    def _leader(self) -> list[str]:
        leases = (lease for lease in self._checker.state.all("Lease") if lease["metadata"]["name"] == LEASE_NAME)
        return [lease["spec"].get("holderIdentity") for lease in leases]

    def _now(self, pod: JSON) -> JSON:
        return self._checker.state.get("Pod", *key_of(pod))

    async def _uid_of(self, pod: JSON) -> str:
        """Wait until the checker has seen a new Pod, and return its UID."""
        await until(lambda: bool(self._now(pod)), f"{title(pod)} exists", patience=PATIENCE)
        return self._now(pod)["metadata"]["uid"]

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
        began = time.monotonic()
        try:
            async with hold(_named(pods[0]), hold=_TERM, wait=wait) as held:
                await asyncio.sleep(self._rng.uniform(0, 4))
                if has_stand_in:
                    await held.transfer(_named(pods[1]))
                    self._checker.counts[_PASSED_ON] += 1
                for member in getattr(await held.bind(), "members", ()):
                    if member.HasField("failure"):
                        metadata = member.failure.metadata
                        if "passing" in metadata:
                            _check_was_repeated(member.failure.message, began)
                            return _NO_ANSWER
                        return metadata.get("cause", "BindFailed")
        except berth.BerthError as error:
            _check_error(error, began)
            if held is None:
                return ""
            return error.cause or (_NO_ANSWER if error.passing else f"no cause: {error.reason} {error}")
        return "Bound"

    @asynccontextmanager
    async def bind_during(self) -> AsyncIterator[Callable[[], None]]:
        """Hold a place, and yield a function that starts its bind. Whatever the block does, the bind must succeed.

        The account is new, so its right to bind is in no cache, and needs an answer of the API server.
        """
        pod = workloads.through_outage(next(self._serials))
        await self._client.create(pod)
        await self._uid_of(pod)
        sdk = await self._new_sdk(self._client, PATIENCE)
        binds = []
        try:
            async with sdk, sdk.hold(_named(pod), hold=_LONGEST_TERM, wait=PATIENCE) as held:
                # The outage can cost the leader its Lease, and the next one knows only what is stored.
                await until(lambda: scheduling_reason(self._now(pod)) == "Reserved", "it is stored", patience=PATIENCE)
                yield lambda: binds.append(asyncio.create_task(held.bind()))
                await asyncio.gather(*binds)
        except berth.BerthError as error:
            raise AssertionError(
                f"RELY: an outage has ended the hold of {title(pod)}: {error.reason} {error}"
            ) from None
        await until(lambda: node_name(self._now(pod)) == held.candidate.name, "it is on its Node", patience=PATIENCE)
        self._checker.counts[_THROUGH_OUTAGE] += 1
        await self._client.delete(pod)

    # --- TURN -----------------------------------------------------------------------------------------------------

    async def _contests(self, client: Client, sdk: berth.Client) -> None:
        while not self.is_over:
            running, rival, waiter = workloads.contestants(self._rng, next(self._serials))
            for pod in (running, rival, waiter):
                await client.create(pod)
            await self._uid_of(rival)
            freeing = asyncio.create_task(self._free(client, running, waiter))
            began = time.monotonic()
            try:
                await self._contest(client, sdk, rival, waiter)
            except berth.BerthError as error:
                _check_error(error, began)
                if not (error.passing or error.cause or isinstance(error, NotFoundError | NotPlacedError)):
                    raise
            finally:
                freeing.cancel()
            for pod in (rival, waiter, running):
                await client.delete(pod)
            await asyncio.sleep(2)

    async def _contest(self, client: Client, sdk: berth.Client, rival: JSON, waiter: JSON) -> None:
        leader = self._leader()
        async with sdk.hold(_named(waiter), wait=2 * _WAIT_SECONDS) as held:
            if self._now(rival) and not node_name(self._now(rival)):
                self._checker.counts[_IN_TURN] += 1
                await client.delete(rival)
                return
            # The rival was bound, and the waiter has evicted it since.
            # A caller may need longer to leave a frozen leader than the next one keeps its turn.
            assert self._leader() != leader, f"TURN: {title(waiter)} is overtaken"
            await held.bind()  # or else its preemption would count as one in vain

    async def _free(self, client: Client, running: JSON, waiter: JSON) -> None:
        def is_in_line() -> bool:
            return scheduling_reason(self._now(waiter)) == "Unschedulable"

        await until(is_in_line, "the caller is in line", patience=PATIENCE)
        await client.delete(running)


def _check_error(error: berth.BerthError, began: float) -> None:
    """Check an error of a hold that began at the monotonic time `began`."""
    is_denial = isinstance(error, PermissionDeniedError | UnauthenticatedError)
    assert not is_denial, f"RELY: a caller whose rights never changed was denied: {error}"
    if error.passing and not error.cause:
        _check_was_repeated(str(error), began)


def _check_was_repeated(message: str, began: float) -> None:
    seconds = time.monotonic() - began
    assert seconds > _DEADLINE - _LAST_PAUSE, f"RELY: a passing error has ended a hold after {seconds:.0f} s: {message}"


def _named(pod: JSON) -> ItemLike:
    return berth.pod(pod["metadata"]["name"], namespace=pod["metadata"]["namespace"])
