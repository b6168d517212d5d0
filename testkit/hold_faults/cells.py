"""Runs one cell of the table: a life in which one call meets one fault."""

import asyncio
import sys
from contextlib import ExitStack, closing
from dataclasses import dataclass
from unittest.mock import patch

import berth
from berth import sync
from berth.client import connections
from berth_server.api.ports import ObjectRef
from berth_server.objects.virtual_time import VirtualLoop
from testkit.hold_faults.faults import OUTAGE_SECONDS, VANISHED_REQUEST
from testkit.hold_faults.lives import BLOCKED_SECONDS, MAIN_LIVES, OTHER_LIVES, TERM, Life
from testkit.hold_faults.network import Channel
from testkit.hold_faults.site import Site
from testkit.hold_faults.virtual_time import InlineLoop, LoopClock
from testkit.pods import pod_json

_LATENCY = 0.001
_AT_ONCE_SECONDS = 2.5
_TURN_SECONDS = 10
_PATIENCE_SECONDS = 200
_TIMED_MODULES = [
    module for name, module in sys.modules.items() if name.startswith("berth.client.") and hasattr(module, "time")
]


@dataclass(frozen=True)
class Row:
    """The first call of a name in one step of a life."""

    life: Life
    step: str
    call: str

    def __str__(self):
        return f"{self.life.name}: {self.step}: {self.call}"


class _Interrupt(BaseException):
    """Stands for KeyboardInterrupt, which would end pytest."""


class Cell:
    """Without a row and a fault, it only records the `calls` of the life."""

    def __init__(self, life, *, is_sync, row=None, fault=None):
        self.life = life
        self.row = row
        self.calls = {}
        self._fault = fault
        self._is_sync = is_sync
        self._step = "enter"
        self._fault_began = None
        self._interrupted_at = None
        self._background = []

    def problems(self):
        """Run the life, and return what is wrong with its end."""
        with ExitStack() as stack:
            self._loop = stack.enter_context(closing(VirtualLoop()))
            stack.callback(self._cancel_all)
            self._thread = InlineLoop(self._loop)
            clock = LoopClock(self._loop)
            for module in _TIMED_MODULES:
                stack.enter_context(patch.object(module, "time", clock))
            stack.enter_context(patch.object(connections, "open_channel", self._open_channel))
            stack.enter_context(patch.object(sync, "LoopThread", lambda _: self._thread))
            self.site = Site(clock, self.life.objects())
            self._thread.run(self.site.start_leader())
            self._loop.call_later(_PATIENCE_SECONDS, self._thread.signal, _give_up)
            if self.life.wait and self.life.wait > BLOCKED_SECONDS:
                self._loop.call_later(BLOCKED_SECONDS, lambda: self._spawn(self._free_node()))
            end = self._live()
            return [*self._wrong_with_end(end), *self._thread.run(self._wrong_with_cluster(end))]

    # --- the holder -------------------------------------------------------------------------------------------------

    def _live(self):
        """Return how the block ended."""
        try:
            if self._is_sync:
                self._hold_blocking()
            else:
                self._thread.run(self._hold())
        except berth.BerthError as error:
            return error.reason if error.reason == "CANCELLED" else error.cause or error.reason
        except (asyncio.CancelledError, _Interrupt):
            return "cancelled"
        return "left" if self.life.want == "left" else "bound"

    def _block(self):
        # A hold that waits gets the UID, so that the wait is the first call of its client.
        pod = berth.ref(self.site.get("a")) if self.life.wait else berth.pod("a", namespace="ns")
        if self.life.is_group:
            return self._client.hold_group(pod, hold=TERM, wait=self.life.wait)
        return self._client.hold(pod, self.life.node, hold=TERM, wait=self.life.wait)

    async def _hold(self):
        self._holder = asyncio.current_task()
        async with berth.Client() as self._client, self._block() as held:
            self._begin_block()
            await asyncio.sleep(self.life.preparation)
            if self.life.transfers:
                self._step = "transfer"
                await held.transfer("pod/ns/b")
                await asyncio.sleep(self.life.preparation)
            self._step = "end"
            if self.life.want != "left":
                await held.bind()

    def _hold_blocking(self):
        with berth.SyncClient() as self._client, self._block() as held:
            self._begin_block()
            self._prepare(held)
            if self.life.transfers:
                self._step = "transfer"
                held.transfer("pod/ns/b")
                self._prepare(held)
            self._step = "end"
            if self.life.want != "left":
                held.bind()

    def _prepare(self, held):
        for _ in range(3):
            self._thread.run(asyncio.sleep(self.life.preparation / 3))
            held.check()

    def _begin_block(self):
        self._step = "prepare"
        if self.life.is_forgotten:
            self._spawn(self._fail_over(forgets=True))

    # --- the network ------------------------------------------------------------------------------------------------

    def _open_channel(self, *_, **__):
        return Channel(self._carry)

    async def _carry(self, name, deliver):
        async def send():
            return await deliver(self.site.listener)

        row = Row(self.life, self._step, name)
        self.calls[row] = None
        await asyncio.sleep(_LATENCY)
        if row != self.row:
            return await send()
        if self._fault_began is None:
            self._fault_began = self._loop.time()
        elif self._loop.time() >= self._fault_began + self._fault.lasts:
            return await send()
        return await self._fault.act(self, send)

    # --- events -----------------------------------------------------------------------------------------------------

    def fail_over(self):
        self._spawn(self._fail_over())

    def cancel(self):
        self._interrupted_at = self._loop.time()
        if self._is_sync:
            self._thread.signal(_interrupt)
        else:
            self._holder.cancel()

    def close(self):
        self._interrupted_at = self._loop.time()
        if self._is_sync:
            self._thread.signal(self._client.close)
        else:
            self._spawn(self._client.close())

    async def _fail_over(self, *, forgets=False):
        await self.site.crash()
        for name in self.life.pods if forgets else ():
            await self.site.leader.set_status("Pod", name, conditions=None, nominatedNodeName=None)
        await asyncio.sleep(OUTAGE_SECONDS)
        await self.site.start_leader()

    async def _free_node(self):
        await self.site.api.delete(ObjectRef("Pod", "ns", "blocker"))

    def _spawn(self, work):
        self._background.append(self._loop.create_task(work))

    def _cancel_all(self):
        while tasks := asyncio.all_tasks(self._loop):
            for task in tasks:
                task.cancel()
            self._thread.run(asyncio.wait(tasks))

    # --- the verdict ------------------------------------------------------------------------------------------------

    def _wrong_with_end(self, end):
        if self._fault is not None and self._fault_began is None:
            yield "the fault has met no call"
        want = {self._fault.ends_hold_as} if self._interrupted_at is not None else {self.life.want}
        if self._interrupted_at is not None and self.row.call.startswith("Release"):
            want.add(self.life.want)  # the block had ended already
        if end not in want:
            yield f"it ended as {end}"
        if self._interrupted_at is not None and self._loop.time() - self._interrupted_at > _AT_ONCE_SECONDS:
            yield f"it ended only after {self._loop.time() - self._interrupted_at:.0f} s"

    async def _wrong_with_cluster(self, end):
        await asyncio.gather(*self._background)
        await asyncio.sleep(0.1)
        bound = [name for name in self.life.pods if self.site.is_bound(name)]
        want = [self.life.pods_to_bind if end == "bound" else []]
        if self._interrupted_at is not None and self.row.call.startswith("Bind"):
            want.append(self.life.pods_to_bind)  # a bind that has arrived cannot be taken back
        if bound not in want:
            return [f"it ended as {end}, but bound are {bound}"]
        if left := [held.item.name for held in self.site.leader.reservations]:
            return [f"still reserved are {left}"]
        if not bound and self.life.wait and not await self._is_node_free():
            return ["the Node is still kept for its turn"]
        return []

    async def _is_node_free(self):
        """Whether a Pod of low priority gets the Node."""
        if self.life.wait < BLOCKED_SECONDS:
            await self._free_node()
        self.site.api.load([pod_json("low", cpu="2")])
        # A caller that gives up does not wait long for the answer. If its call vanishes, the server ends the turn.
        has_vanished = self.row and self.row.call.startswith("Release") and self._fault is VANISHED_REQUEST
        await asyncio.sleep(_TURN_SECONDS if has_vanished or self.life.loses_its_name else _AT_ONCE_SECONDS)
        return self.site.is_bound("low")


def _interrupt():
    raise _Interrupt


def _give_up():
    raise TimeoutError(f"the cell has not ended after {_PATIENCE_SECONDS} s")


def rows():
    """Return the rows, which are found by running each life without a fault."""
    found = [row for life in MAIN_LIVES for row in _calls_of(life)]
    known = {(row.life.is_group, row.step, row.call) for row in found}
    for life in OTHER_LIVES:
        found += [row for row in _calls_of(life) if (life.is_group, row.step, row.call) not in known]
    return found


def _calls_of(life):
    cell = Cell(life, is_sync=False)
    cell.problems()
    return list(cell.calls)
