"""The contract of `api.ports.Store`, which the embedded store and a real API server must both meet.

To run the suite, subclass it with a name that starts with Test and define the fixture `subject`. The tests use only
what both stores support, so writes that are not in the Protocol go through `WritableStore`.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any, Protocol

import msgspec
import pytest

from berth_server.api.ports import ConflictError, EventType, GoneError, NotFoundError, ObjectRef, Store, WatchEvent
from berth_server.kinds.run.objects import Run
from berth_server.objects.decode import version_of
from berth_server.objects.resources import BasePod, Resource
from testkit.calls.listing import listed
from testkit.objects.manifests import pod_manifest

JSON = dict[str, Any]
PATIENCE = 10.0
"""The timeout in seconds for an expected event. A passing test never waits this long."""


class WritableStore(Store, Protocol):
    """A store with the writes of the other components: POST, PUT, DELETE."""

    async def create(self, raw: JSON) -> JSON:
        """POST an object; return it as stored."""
        ...

    async def update(self, raw: JSON) -> JSON:
        """PUT an object; return it as stored."""
        ...

    async def delete(self, ref: ObjectRef) -> None:
        """DELETE an object."""
        ...


@dataclass(frozen=True)
class Subject:
    """The store under test, a namespace for one test, and a function that drops the store's watch history."""

    store: WritableStore
    namespace: str
    forget_history: Callable[[], Awaitable[None]]

    def run(self, name: str, **spec: Any) -> JSON:
        """Return the manifest of a Run."""
        metadata = {"name": name, "namespace": self.namespace, "labels": {"app": "etl"}}
        spec = {"runtime": "python", **spec}
        return {
            "apiVersion": "kruntimes.io/v1alpha1",
            "kind": "Run",
            "metadata": metadata,
            "spec": {"mode": {"task": {}}, **spec},
        }

    def runtime_pod(self, name: str) -> JSON:
        """Return the manifest of a Pod with fields that Berth does not read."""
        containers = [{"name": "runtimed", "image": "runtimed:1"}]
        return pod_manifest(name, namespace=self.namespace, labels={"runtime": "python"}, containers=containers)


def ref_of(raw: JSON) -> ObjectRef:
    metadata = raw["metadata"]
    return ObjectRef(raw["kind"], metadata["namespace"], metadata["name"], metadata["uid"])


def version(raw: JSON) -> int:
    return int(raw["metadata"]["resourceVersion"])


def at(raw: JSON, newest: int) -> JSON:
    """Return a copy of the object with resource version `newest`."""
    return {**raw, "metadata": {**raw["metadata"], "resourceVersion": str(newest)}}


async def stored(subject: Subject, kind: str, name: str) -> Resource | None:
    """Return the object of that name as a list gives it."""
    listing = await listed(subject.store, kind)
    own = (one for one in listing.resources if one.metadata.namespace == subject.namespace)
    return next((one for one in own if one.metadata.name == name), None)


class Follower:
    """Collects the events of one watch in a task of its own, as an informer does."""

    def __init__(self) -> None:
        self._events: asyncio.Queue[WatchEvent | Exception] = asyncio.Queue()

    async def follow(self, events: AsyncIterator[WatchEvent]) -> None:
        """Collect events until cancelled. A GoneError is queued for `take` to raise."""
        try:
            async for event in events:
                if event.type is not EventType.BOOKMARK:
                    self._events.put_nowait(event)
        except GoneError as error:
            self._events.put_nowait(error)

    async def take(self, count: int) -> list[WatchEvent]:
        """Return the next events; raises what the watch raised."""
        taken = []
        async with asyncio.timeout(PATIENCE):
            for _ in range(count):
                event = await self._events.get()
                if isinstance(event, Exception):
                    raise event
                taken.append(event)
        return taken


@asynccontextmanager
async def following(store: Store, kind: str, since: int) -> AsyncIterator[Follower]:
    """Watch a kind. On exit, cancel the watch and wait for it to end."""
    follower = Follower()
    task = asyncio.create_task(follower.follow(store.watch(kind, since)))
    try:
        yield follower
    finally:
        task.cancel()
        async with asyncio.timeout(PATIENCE):
            await asyncio.gather(task, return_exceptions=True)


def told(events: list[WatchEvent]) -> list[tuple[str, str]]:
    """Type and name of each event."""
    return [(event.type.value, event.resource.metadata.name if event.resource else "") for event in events]


class StoreContract:
    """Tests of resource versions, conflicts, the status subresource and watches."""

    async def test_every_write_has_a_higher_version(self, subject: Subject) -> None:
        """Versions increase across all objects, and a list is at least as new as the last write."""
        first = await subject.store.create(subject.run("a"))
        second = await subject.store.create(subject.run("b"))
        await subject.store.patch_status(ref_of(first), {"phase": "Pending"}, version=version(first))
        listing = await listed(subject.store, "Run")
        patched = await stored(subject, "Run", "a")
        assert patched is not None
        assert version(first) < version(second) < version_of(patched) <= listing.version

    async def test_a_new_object_gets_an_identity(self, subject: Subject) -> None:
        """The store sets the UID, creation time and generation. A recreated object gets a new UID."""
        first = await subject.store.create(subject.run("a"))
        await subject.store.delete(ref_of(first))
        again = subject.run("a")
        second = await subject.store.create(
            {**again, "metadata": {**again["metadata"], "uid": first["metadata"]["uid"]}}
        )
        assert first["metadata"]["uid"] != second["metadata"]["uid"]
        assert first["metadata"]["generation"] == second["metadata"]["generation"] == 1
        assert first["metadata"]["creationTimestamp"]

    async def test_a_name_is_given_once(self, subject: Subject) -> None:
        """A POST with an existing name is a conflict and changes nothing."""
        first = await subject.store.create(subject.run("a"))
        with pytest.raises(ConflictError):
            await subject.store.create(subject.run("a", runtime="node"))
        left = await stored(subject, "Run", "a")
        assert left is not None
        assert version_of(left) == version(first)

    async def test_a_new_object_has_no_status(self, subject: Subject) -> None:
        """POST and PUT ignore the status, because it is a subresource."""
        created = await subject.store.create({**subject.run("a"), "status": {"phase": "Succeeded"}})
        await subject.store.update({**created, "status": {"phase": "Succeeded"}})
        run = await stored(subject, "Run", "a")
        assert isinstance(run, Run)
        assert run.status is None or not run.status.phase

    async def test_a_status_patch_merges(self, subject: Subject) -> None:
        """As in RFC 7386, null removes a field, omitted fields stay, and a list is replaced as a whole."""
        run = await subject.store.create(subject.run("a"))
        first = await subject.store.patch_status(
            ref_of(run),
            {"phase": "Pending", "message": "wait", "conditions": [_condition("A")]},
            version=version(run),
        )
        second = await subject.store.patch_status(
            ref_of(run), {"message": None, "conditions": [_condition("B")]}, version=version_of(first)
        )
        assert isinstance(second, Run)
        assert second.status is not None
        assert (second.status.phase, second.status.message) == ("Pending", None)
        assert [one["type"] for one in msgspec.json.decode(second.status.conditions)] == ["B"]

    async def test_a_status_patch_touches_nothing_else(self, subject: Subject) -> None:
        """Spec, labels and generation are as before."""
        run = await subject.store.create(subject.run("a"))
        patched = await subject.store.patch_status(ref_of(run), {"phase": "Pending"}, version=version(run))
        after = await subject.store.update(at(run, version_of(patched)))
        assert after["spec"] == run["spec"]
        assert after["metadata"]["labels"] == run["metadata"]["labels"]
        assert after["metadata"]["generation"] == 1

    async def test_foreign_conditions_survive(self, subject: Subject) -> None:
        """Conditions that were read as raw JSON can be written back as they are, with one more."""
        run = await subject.store.create(subject.run("a"))
        foreign = _condition("Foreign")
        first = await subject.store.patch_status(ref_of(run), {"conditions": [foreign]}, version=version(run))
        assert isinstance(first, Run)
        assert first.status is not None
        kept = msgspec.json.decode(first.status.conditions, type=list[msgspec.Raw])
        ours = _condition("Scheduled")
        second = await subject.store.patch_status(ref_of(run), {"conditions": [*kept, ours]}, version=version_of(first))
        assert isinstance(second, Run)
        assert second.status is not None
        assert foreign.items() <= msgspec.json.decode(second.status.conditions)[0].items()

    async def test_a_stale_version_is_a_conflict(self, subject: Subject) -> None:
        """A write that carries any but the newest version changes nothing."""
        run = await subject.store.create(subject.run("a"))
        newest = await subject.store.patch_status(ref_of(run), {"phase": "Pending"}, version=version(run))
        for stale in (version(run), version_of(newest) + 1):
            with pytest.raises(ConflictError):
                await subject.store.patch_status(ref_of(run), {"phase": "Scheduled"}, version=stale)
        left = await stored(subject, "Run", "a")
        assert left == newest

    async def test_one_of_two_writers_wins(self, subject: Subject) -> None:
        """Of two writes with the same version, exactly one succeeds and is stored."""
        run = await subject.store.create(subject.run("a"))
        outcomes = await asyncio.gather(
            *(
                subject.store.patch_status(
                    ref_of(run),
                    {"phase": "Scheduled", "assignedPod": name, "assignedPodUID": name},
                    version=version(run),
                )
                for name in ("p1", "p2")
            ),
            return_exceptions=True,
        )
        winners = [one for one in outcomes if isinstance(one, Run)]
        assert len(winners) == 1
        assert sum(isinstance(one, ConflictError) for one in outcomes) == 1
        assert await stored(subject, "Run", "a") == winners[0]

    async def test_a_patch_that_changes_nothing_moves_no_version(self, subject: Subject) -> None:
        """A no-op patch succeeds, sends no watch event, and does not invalidate late writes."""
        run = await subject.store.create(subject.run("a"))
        first = await subject.store.patch_status(ref_of(run), {"phase": "Pending"}, version=version(run))
        async with following(subject.store, "Run", version_of(first)) as follower:
            again = await subject.store.patch_status(ref_of(run), {"phase": "Pending"}, version=version_of(first))
            await subject.store.create(subject.run("b"))
            assert told(await follower.take(1)) == [("ADDED", "b")]
        assert version_of(again) == version_of(first)

    async def test_an_update_leaves_the_status(self, subject: Subject) -> None:
        """PUT changes the spec and labels but not the status. Only a spec change increments the generation."""
        run = await subject.store.create(subject.run("a"))
        patched = await subject.store.patch_status(ref_of(run), {"phase": "Pending"}, version=version(run))
        new = {**run, "metadata": {**run["metadata"], "labels": {"app": "web"}}, "status": {"phase": "Failed"}}
        relabelled = await subject.store.update(at(new, version_of(patched)))
        changed = await subject.store.update({**relabelled, "spec": {**run["spec"], "ttlSecondsAfterFinished": 60}})
        after = await stored(subject, "Run", "a")
        assert isinstance(after, Run)
        assert after.status is not None
        assert (after.status.phase, after.metadata.labels) == ("Pending", {"app": "web"})
        assert (relabelled["metadata"]["generation"], changed["metadata"]["generation"]) == (1, 2)

    async def test_an_update_can_be_conditional(self, subject: Subject) -> None:
        """PUT with a version that is not the newest is a conflict."""
        run = await subject.store.create(subject.run("a"))
        await subject.store.patch_status(ref_of(run), {"phase": "Pending"}, version=version(run))
        with pytest.raises(ConflictError):
            await subject.store.update({**run, "spec": {"runtime": "node"}})

    async def test_what_is_not_there(self, subject: Subject) -> None:
        """Patching or deleting a deleted object raises NotFoundError."""
        run = await subject.store.create(subject.run("a"))
        await subject.store.delete(ref_of(run))
        with pytest.raises(NotFoundError):
            await subject.store.patch_status(ref_of(run), {"phase": "Pending"}, version=version(run))
        with pytest.raises(NotFoundError):
            await subject.store.delete(ref_of(run))

    async def test_a_recreated_object_is_not_the_one_that_was_meant(self, subject: Subject) -> None:
        """A write for a deleted object never applies to a new object with the same name."""
        first = await subject.store.create(subject.run("a"))
        await subject.store.delete(ref_of(first))
        second = await subject.store.create(subject.run("a"))
        with pytest.raises((NotFoundError, ConflictError)):
            await subject.store.patch_status(ref_of(first), {"phase": "Scheduled"}, version=version(first))
        left = await stored(subject, "Run", "a")
        assert left is not None
        assert version_of(left) == version(second)

    async def test_what_berth_does_not_know_survives(self, subject: Subject) -> None:
        """Fields that Berth's structs do not declare survive a status patch and an update."""
        pod = await subject.store.create(subject.runtime_pod("p"))
        condition = {"type": "Ready", "status": "True", "message": "all containers are up"}
        patched = await subject.store.patch_status(
            ref_of(pod), {"phase": "Running", "hostIP": "10.0.0.1", "conditions": [condition]}, version=version(pod)
        )
        assert isinstance(patched, BasePod)
        relabelled = {**pod, "metadata": {**pod["metadata"], "labels": {"runtime": "node"}}}
        after = await subject.store.update(at(relabelled, version_of(patched)))
        assert after["spec"] == pod["spec"]
        assert after["status"]["hostIP"] == "10.0.0.1"
        assert condition.items() <= after["status"]["conditions"][0].items()

    async def test_a_read_gives_one_object_as_it_is(self, subject: Subject) -> None:
        """A read returns the result of the last write, and raises NotFoundError after a deletion."""
        run = await subject.store.create(subject.run("a"))
        patched = await subject.store.patch_status(ref_of(run), {"phase": "Pending"}, version=version(run))
        assert await subject.store.read(ref_of(run)) == patched
        await subject.store.delete(ref_of(run))
        with pytest.raises(NotFoundError):
            await subject.store.read(ref_of(run))

    async def test_a_watch_tells_all_that_happens_after_its_version(self, subject: Subject) -> None:
        """Events come in version order, even those from before the watch opened. DELETED has the last state."""
        await subject.store.create(subject.run("before"))
        listing = await listed(subject.store, "Run")
        run = await subject.store.create(subject.run("a"))
        async with following(subject.store, "Run", listing.version) as follower:
            assert told(await follower.take(1)) == [("ADDED", "a")]
            await subject.store.patch_status(ref_of(run), {"phase": "Pending"}, version=version(run))
            await subject.store.create(subject.runtime_pod("of-another-kind"))
            await subject.store.delete(ref_of(run))
            events = await follower.take(2)
        assert told(events) == [("MODIFIED", "a"), ("DELETED", "a")]
        assert version(run) < events[0].version < events[1].version
        assert all(event.resource and version_of(event.resource) == event.version for event in events)
        assert isinstance(events[1].resource, Run)
        assert events[1].resource.status == events[0].resource.status  # type: ignore[union-attr]

    async def test_every_watch_gets_every_event(self, subject: Subject) -> None:
        """Concurrent watches from different versions each get all their events."""
        start = (await listed(subject.store, "Run")).version
        first = await subject.store.create(subject.run("a"))
        async with (
            following(subject.store, "Run", start) as early,
            following(subject.store, "Run", version(first)) as late,
            following(subject.store, "Run", start) as ended,
        ):
            await ended.take(1)
            await subject.store.create(subject.run("b"))
            assert told(await early.take(2)) == [("ADDED", "a"), ("ADDED", "b")]
            assert told(await late.take(1)) == [("ADDED", "b")]

    async def test_a_watch_has_an_age(self, subject: Subject) -> None:
        """The age is in seconds, and is small while the watch is healthy."""
        listing = await listed(subject.store, "Run")
        async with following(subject.store, "Run", listing.version) as follower:
            await subject.store.create(subject.run("a"))
            await follower.take(1)
            assert 0 <= subject.store.age("Run") < PATIENCE

    async def test_a_forgotten_version_is_gone(self, subject: Subject) -> None:
        """A watch from a compacted version raises GoneError. A watch from a new list works."""
        start = (await listed(subject.store, "Run")).version
        await subject.store.create(subject.run("a"))
        await subject.forget_history()
        async with following(subject.store, "Run", start) as follower:
            with pytest.raises(GoneError):
                await follower.take(1)
        listing = await listed(subject.store, "Run")
        async with following(subject.store, "Run", listing.version) as follower:
            await subject.store.create(subject.run("b"))
            assert told(await follower.take(1)) == [("ADDED", "b")]


def _condition(name: str) -> dict[str, str]:
    """Return a condition with every field that the Run's CRD requires."""
    since = "2026-01-01T00:00:00Z"
    return {"type": name, "status": "True", "reason": name, "message": name, "lastTransitionTime": since}
