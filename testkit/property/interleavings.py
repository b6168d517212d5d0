"""A small model of the events around a bind, and an exhaustive search of their interleavings.

A step is one action by one party: a caller reserves, binds or releases, a write is applied or answered, the view gets
one event, time passes, or another client changes an object. The search replays each path on a fresh model, and extends
only the paths that reach a new state.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

import msgspec

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.ports import RefusedError
from berth_server.api.requests import BindRequest, PlanRequest, ReleaseRequest
from berth_server.api.results import AlreadyReserved, Reserved
from berth_server.framework.engine import Engine
from berth_server.state.reservations import State
from testkit.builders import pod, run
from testkit.harness import PROFILE, Harness, new_metrics
from testkit.invariants import Bounds, check_judged, check_nothing_left, check_one, check_same, misses

Step = Callable[[], Awaitable[object]]
_ENGINE: Final = Engine(PROFILE)
_METRICS: Final = new_metrics()
ONE_RUN: Final = ("a",)
TWO_RUNS: Final = ("a", "b")
HOPELESS: Final = {Reason.INTERNAL}
"""Errors that no caller may ever get, in any interleaving."""


@dataclass
class Caller:
    """A client that reserves and binds. If it pops the queue, `attempts` maps Run names to attempt ids."""

    owner: str
    reserved: dict[str, str] = field(default_factory=dict)
    attempts: dict[str, str] = field(default_factory=dict)
    calls: dict[str, asyncio.Task[None]] = field(default_factory=dict)


class Model:
    """The state along one path. `left` counts how many more times each external change may happen."""

    def __init__(self, runs: Sequence[str], owners: Sequence[str], changes: Sequence[str]) -> None:
        self.runs = runs
        objects = [run(name) for name in runs]
        self.harness = Harness(*objects, pod("p1", capacity={"runs": 1}), held=True, engine=_ENGINE, metrics=_METRICS)
        self.callers = [Caller(owner) for owner in owners]
        self.left = {change: changes.count(change) for change in changes}
        self.heard: list[PlacementError] = []
        self.tasks: list[asyncio.Task[None]] = []
        self.waited = 0
        self.made = 0

    async def start(self) -> "Model":
        """Start the service on the initial objects."""
        await self.harness.start()
        self.bounds = Bounds(self.harness)
        return self

    # --- enabled steps -----------------------------------------------------------------------------------------

    def steps(self) -> Iterator[tuple[str, Step]]:
        """Yield every step that can have an effect in this state, with a unique name."""
        for caller in self.callers:
            yield from self._steps_of(caller)
        store = self.harness.store
        for write in store.writes[:2]:
            what = f"of {write.ref.name} by {write.status.get('phase')}"
            if write.landed is None:
                yield f"land write {what}", partial(store.land, write)
                yield f"refuse write {what}", partial(_at_once, store.refuse, write, _forbidden())
            yield f"answer write {what}", partial(store.answer, write)
            yield f"lose write {what}", partial(_at_once, store.lose, write)
        for write in store.late[:1]:
            yield f"late write of {write.ref.name} lands", partial(store.land, write)
        for kind in ("Run", "Pod"):
            if self.harness.waiting(kind):
                yield f"tell of a {kind}", partial(_at_once, self.harness.pump, kind, count=1)
        if self.waited < 2 and (self.harness.reservations or self.harness.service.attempts):
            yield "31 s pass", self.wait
        for change, times in self.left.items():
            if times:
                yield change, partial(self.change, change)

    def _steps_of(self, caller: Caller) -> Iterator[tuple[str, Step]]:
        by_queue = caller.owner == "driver"
        for name in self.runs:
            known = ("Run", "ns", name) in self.harness.service.state.item_uids
            if by_queue and name in caller.attempts and name not in caller.calls:
                yield f"driver binds {name}", partial(self.bind, caller, name)
                yield f"driver is done with {name}", partial(self.done, caller, name)
            elif not by_queue and known and name not in caller.reserved:
                yield f"{caller.owner} reserves {name}", partial(self.reserve, caller, name)
            elif not by_queue and name in caller.reserved and name not in caller.calls:
                yield f"{caller.owner} binds {name}", partial(self.bind, caller, name)
                yield f"{caller.owner} releases {name}", partial(self.release, caller, name)
        if by_queue and self.harness.service.queue.ready(self.harness.clock.monotonic()):
            yield "driver plans", partial(self.plan, caller)

    # --- callers -----------------------------------------------------------------------------------------------

    async def plan(self, caller: Caller) -> None:
        """Pop one key and plan it as the driver does, stopping before the bind."""
        service = self.harness.service
        for popped in await service.pop(max_items=1, wait=0):
            name = popped.item.name
            question = PlanRequest(popped.item, caller.owner, attempt_id=popped.attempt_id)
            result: object = None
            try:
                result = (await service.plan(question)).result
            except PlacementError as error:
                self.heard.append(error)
            caller.calls.pop(name, None)
            caller.attempts[name] = popped.attempt_id
            if isinstance(result, (Reserved, AlreadyReserved)):
                caller.reserved[name] = result.reservation.id
            else:
                await self.done(caller, name)

    async def done(self, caller: Caller, name: str) -> None:
        """End an attempt, whether or not its Run was bound."""
        caller.reserved.pop(name, None)
        caller.calls.pop(name, None)
        _ = self._begin(self.harness.service.done(caller.attempts.pop(name)))

    async def reserve(self, caller: Caller, name: str) -> None:
        """Reserve the Pod that is named p1 in the view."""
        if ("Run", "ns", "p1") in self.harness.service.state.candidate_uids:
            try:
                caller.reserved[name] = (await self.harness.reserve(name, owner=caller.owner)).id
            except PlacementError as error:
                self.heard.append(error)

    async def bind(self, caller: Caller, name: str) -> None:
        """Start a bind in the background. Any error is recorded when it finishes."""
        caller.calls[name] = self._begin(self._bind(caller, name, caller.reserved[name], caller.attempts.get(name, "")))

    async def _bind(self, caller: Caller, name: str, reservation_id: str, attempt_id: str) -> None:
        await self._hear(self.harness.service.bind(BindRequest(reservation_id, caller.owner, attempt_id)))
        if caller.calls.get(name) is asyncio.current_task():
            del caller.calls[name], caller.reserved[name]
            caller.attempts.pop(name, None)
        if attempt_id:
            await self.harness.service.done(attempt_id)

    async def release(self, caller: Caller, name: str) -> None:
        """Release the caller's reservation."""
        _ = self._begin(self.harness.service.release(ReleaseRequest(caller.reserved.pop(name), caller.owner)))

    async def wait(self) -> None:
        """Advance time until holds and backoffs expire. A second call also expires an attempt's lease."""
        self.waited += 1
        await self.harness.advance(31.0)

    def _begin(self, call: Awaitable[object]) -> asyncio.Task[None]:
        """Run a call in a task, because it may write, and a write blocks until a later step answers it."""
        task = asyncio.create_task(self._hear(call))
        self.tasks.append(task)
        return task

    async def _hear(self, call: Awaitable[object]) -> None:
        try:
            await call
        except PlacementError as error:
            self.heard.append(error)

    # --- external changes --------------------------------------------------------------------------------------

    async def change(self, change: str) -> None:
        """Apply an external change, or do nothing if its object does not exist."""
        self.left[change] -= 1
        harness = self.harness
        there = harness.api._objects.get("Pod" if "Pod" in change or "capacity" in change else "Run", {})
        if ("ns", "p1" if "Pod" in change or "capacity" in change else "a") in there:
            await CHANGES[change](self)

    def another(self, what: str) -> str:
        """Return a new UID."""
        self.made += 1
        return f"{what}#{self.made}"

    # --- after each step ---------------------------------------------------------------------------------------

    async def do(self, step: Step) -> None:
        """Take a step and check the invariants."""
        await step()
        await self.harness.rest()
        self.bounds.check(self.harness)
        check_one(self.harness)
        check_same(self.harness)
        check_judged(self.harness)
        bad = [error.message for error in self.heard if error.reason in HOPELESS]
        assert not bad, bad
        assert not self.harness.log.lines or all("bug" not in line for line, _ in self.harness.log.lines)

    async def settle(self) -> None:
        """Run to completion. Check that no item misses a wake-up, and that no state remains after deleting the Runs."""
        harness = self.harness
        harness.store.held = False
        await self._let_writes_end()
        await harness.advance(121.0)
        for caller in self.callers:
            for name in list(caller.attempts):
                await self.done(caller, name)
        await harness.rest()
        harness.pump()
        await harness.advance(1.0)
        await harness.drive(steps=60)
        assert not misses(harness)
        unknown = {each.item.uid for each in harness.reservations if each.state is State.UNCONFIRMED}
        assert {each.item.uid for each in harness.reservations} <= unknown
        for task in self.tasks:
            task.result()
        for _, name in list(harness.api._objects.get("Run", {})):
            await harness.delete("Run", name)
        harness.pump()
        await harness.rest()
        self.bounds.check(harness)
        check_one(harness)
        check_same(harness)
        check_nothing_left(harness)

    async def abandon(self) -> None:
        """Cancel all tasks without running the model to completion."""
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _let_writes_end(self) -> None:
        store = self.harness.store
        while store.writes:
            await store.answer(store.writes[0])
            await self.harness.rest()
        while store.late:
            await store.land(store.late[0])

    def key(self) -> object:
        """Return a fingerprint of the state. States with equal fingerprints behave the same from here on."""
        harness, service = self.harness, self.harness.service
        now = harness.clock.monotonic()
        versions = self._ranks()
        rank = versions.__getitem__
        return (
            [(name, stored.uid, rank(stored.version), _state_of(stored.json)) for name, stored in self._stored()],
            [
                (each.type, each.kind, _state_of_resource(each))
                for kind in ("Run", "Pod")
                for each in harness.waiting(kind)
            ],
            sorted(
                (item.uid, rank(item.version), item.phase, item.assigned_uid, item.attempt)
                for item in service.state.items.values()
            ),
            sorted(
                (each.uid, each.pool, each.unavailable, str(each.capacity))
                for each in service.state.candidates.values()
            ),
            [
                (
                    each.item.uid,
                    each.candidate.uid,
                    each.owner,
                    each.state,
                    rank(each.version),
                    each.item.attempt,
                    rank(each.newest.version) if each.newest else -1,
                    each.held_until - now if each.state is State.HELD else 0,
                    self._attempt(each.attempt_id),
                )
                for each in service.reservations
            ],
            [
                (each.key.uid, each.state, each.attempts, each.errors, each.reasons, _due(each.not_before, now))
                for each in service.queue.rows()
            ],
            [(entry.key.uid, entry.activated, entry.reset) for entry in service.queue._places.in_flight.values()],
            sorted((each.uid, each.result.status.name, each.lease_until - now) for each in service.attempts),
            [(write.ref.uid, rank(write.version), write.landed is None) for write in harness.store.writes],
            [(write.ref.uid, rank(write.version)) for write in harness.store.late],
            [(sorted(each.reserved), sorted(each.attempts), sorted(each.calls)) for each in self.callers],
            sorted(self.left.items()),
            self.waited,
        )

    def _stored(self) -> Iterator[tuple[str, Any]]:
        for kind in ("Run", "Pod"):
            for (_, name), stored in sorted(self.harness.api._objects.get(kind, {}).items()):
                yield name, stored

    def _ranks(self) -> dict[int, int]:
        service, store = self.harness.service, self.harness.store
        versions = {0}
        versions.update(stored.version for _, stored in self._stored())
        versions.update(item.version for item in service.state.items.values())
        for each in service.reservations:
            versions.add(each.version)
            if each.newest is not None:
                versions.add(each.newest.version)
        versions.update(write.version for write in (*store.writes, *store.late))
        return {version: rank for rank, version in enumerate(sorted(versions))}

    def _attempt(self, attempt_id: str) -> str:
        attempt = self.harness.service.attempts.find(attempt_id)
        return "" if attempt is None else attempt.uid


def _due(not_before: float | None, now: float) -> float:
    return -1.0 if not_before is None else round(not_before - now, 3)


def _state_of(json: bytes) -> object:
    raw = msgspec.json.decode(json)
    status = raw.get("status", {})
    return str(
        (
            raw["metadata"].get("labels"),
            raw["metadata"].get("annotations"),
            raw["spec"],
            status.get("phase"),
            status.get("attempt"),
            status.get("assignedPodUID"),
            status.get("message") if raw["kind"] == "Run" else status,
        )
    )


def _state_of_resource(event: Any) -> object:
    resource = event.resource
    status = resource.status
    return (
        resource.metadata.uid,
        str(resource.metadata.labels),
        str(resource.metadata.annotations),
        getattr(status, "phase", None),
        getattr(status, "attempt", None),
        getattr(status, "assigned_pod_uid", None),
    )


def _forbidden() -> RefusedError:
    return RefusedError("runs.kruntimes.io is forbidden", code=403, reason="Forbidden")


async def _at_once(call: Callable[..., object], *arguments: Any, **more: Any) -> object:
    return call(*arguments, **more)


async def _recreate_run(model: Model) -> None:
    await model.harness.delete("Run", "a")
    model.harness.put(run("a", uid=model.another("a")))


async def _reset_run(model: Model) -> None:
    attempt = model.harness.status("a").get("attempt", 1) + 1
    await model.harness.set_status("Run", "a", phase="Pending", attempt=attempt, assignedPod=None, assignedPodUID=None)


async def _replace_pod(model: Model) -> None:
    await model.harness.delete("Pod", "p1")
    model.harness.put(pod("p1", uid=model.another("p1"), capacity={"runs": 1}))


CHANGES: Final[dict[str, Callable[[Model], Awaitable[object]]]] = {
    "Run a is deleted": lambda model: model.harness.delete("Run", "a"),
    "Run a is recreated": _recreate_run,
    "Run a is reset to the next attempt": _reset_run,
    "Run a is touched by others": lambda model: model.harness.label("Run", "a", touched=model.another("label")),
    "Run a is cancelled": lambda model: model.harness.change("Run", "a", {"spec": {"cancelRequested": True}}),
    "Run a succeeds": lambda model: model.harness.set_status("Run", "a", phase="Succeeded"),
    "Pod p1 is replaced": _replace_pod,
    "Pod p1 is not ready": lambda model: model.harness.set_ready("p1", "False"),
    "Pod p1 is relabelled": lambda model: model.harness.label("Pod", "p1", runtime="js"),
    "capacity of p1 goes down": lambda model: model.harness.set_capacity("p1", runs=0),
}


@dataclass
class Search:
    """Explores all interleavings of a small model. `most` limits the path length; `states` counts distinct states."""

    runs: Sequence[str]
    owners: Sequence[str]
    changes: Sequence[str]
    most: int
    without: Sequence[str] = ()
    states: int = 0
    steps: int = 0

    async def go(self) -> None:
        """Search breadth first. A failed assertion includes the path that led to it."""
        seen: set[str] = set()
        paths: deque[tuple[str, ...]] = deque()
        await self._visit((), seen, paths)
        while paths:
            path = paths.popleft()
            if len(path) <= self.most:
                await self._visit(path, seen, paths)

    async def _visit(self, path: tuple[str, ...], seen: set[str], paths: deque[tuple[str, ...]]) -> None:
        """Replay a path. If it reaches a new state, enqueue its successors and run the model to completion."""
        self.steps += 1
        model = await Model(self.runs, self.owners, self.changes).start()
        try:
            for name in path[:-1]:
                await dict(model.steps())[name]()
                await model.harness.rest()
                model.bounds.learn(model.harness)
            if path:
                await model.do(dict(model.steps())[path[-1]])
            key = str(model.key())
            if key in seen:
                await model.abandon()
                return
            seen.add(key)
            self.states += 1
            paths.extend((*path, name) for name, _ in model.steps() if not name.startswith(tuple(self.without)))
            await model.settle()
        except AssertionError as error:
            raise AssertionError(f"{error}\nafter {list(path)}") from error
