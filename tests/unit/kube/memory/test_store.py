"""The embedded store: the shared store contract, and its own additional guarantees."""

import asyncio
from datetime import UTC, datetime
from typing import Any

import pytest

from berth_server.api.ports import ConflictError, GoneError, NotFoundError, ObjectRef, RefusedError, Store
from berth_server.kinds.run.objects import Run
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.objects.decode import version_of
from testkit.builders import SCHEME
from testkit.calls.listing import listed
from testkit.contracts.store import StoreContract, Subject, following, ref_of, told, version

HISTORY = 8
NEW_YEAR = datetime(2026, 1, 1, tzinfo=UTC)


def run(name: str, **fields: Any) -> dict[str, Any]:
    """A Run's manifest."""
    return {"kind": "Run", "metadata": {"name": name, "namespace": "n"}, "spec": {"runtime": "python"}, **fields}


@pytest.fixture
def store() -> EmbeddedStore:
    """A store with a short history."""
    return EmbeddedStore(SCHEME, history=HISTORY, now=lambda: NEW_YEAR)


class TestContract(StoreContract):
    """The suite that a real API server passes, too."""

    @pytest.fixture
    def subject(self, store: EmbeddedStore) -> Subject:
        """A fresh store. `forget_history` writes enough objects to evict its watch history."""

        async def forget_history() -> None:
            for index in range(HISTORY):
                await store.create(run(f"filler-{index}"))

        return Subject(store, "n", forget_history)


def test_implements_the_protocol(store: EmbeddedStore) -> None:
    as_store: Store = store
    assert as_store is store


async def test_load_keeps_objects_whole(store: EmbeddedStore) -> None:
    """Loading keeps UID, creation time and status. Resource versions are renumbered from 1 in load order."""
    metadata = {"name": "a", "namespace": "n", "uid": "u", "resourceVersion": "977", "creationTimestamp": "x"}
    store.load([run("b"), run("a", metadata=metadata, status={"phase": "Succeeded"})])
    listing = await listed(store, "Run")
    assert [version_of(one) for one in listing.resources] == [2, 1]
    first = listing.resources[0]
    assert isinstance(first, Run)
    assert first.status is not None
    assert (first.metadata.uid, first.metadata.creation_timestamp, first.status.phase) == ("u", "x", "Succeeded")
    assert listing.resources[1].metadata.creation_timestamp == "2026-01-01T00:00:00Z"
    assert store.version == listing.version == 2


async def test_nobody_can_change_a_stored_object_in_place(store: EmbeddedStore) -> None:
    """The store copies the objects that it receives and returns."""
    raw = run("a")
    created = await store.create(raw)
    raw["spec"]["runtime"] = created["spec"]["runtime"] = "changed"
    assert store.get(ref_of(created))["spec"] == {"runtime": "python"}


async def test_a_listing_names_what_cannot_be_decoded(store: EmbeddedStore) -> None:
    """One broken object does not hide the others, in a list or in a watch."""
    await store.create(run("a"))
    await store.create(run("b", metadata={"name": "b", "namespace": "n", "labels": {"x": 1}}))
    listing = await listed(store, "Run")
    want = "Run n/b: metadata.labels[x] must be a string: write its value in quotes"
    assert [one.metadata.name for one in listing.resources] == ["a"]
    assert [found.fault for found in listing.undecodable] == [want]
    async with following(store, "Run", 0) as follower:
        events = await follower.take(2)
    assert (events[1].resource, [events[1].undecodable]) == (None, listing.undecodable)


async def test_a_listing_in_pages(store: EmbeddedStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """All pages come from one version of the store, even if it is written between pages."""
    monkeypatch.setattr("berth_server.kube.memory.store.PAGE", 2)
    a = await store.create(run("a"))
    for name in "bcde":
        await store.create(run(name))
    pages: list[tuple[str, int, bool, bool]] = []
    async for page in store.list("Run"):
        names = "".join(each.metadata.name for each in page.resources)
        pages.append((names, page.version, page.first, page.last))
        if page.first:
            await store.delete(ref_of(a))
            await store.create(run("cc"))
    assert pages == [("ab", 5, True, False), ("cd", 5, False, False), ("e", 5, False, True)]


async def test_a_listing_of_nothing(store: EmbeddedStore) -> None:
    """An empty list has one page."""
    (page,) = [page async for page in store.list("Run")]
    assert (page.resources, page.first, page.last) == ([], True, True)


async def test_a_uid_names_one_object(store: EmbeddedStore) -> None:
    """A write with a different UID fails even at the latest version. A write without a UID matches by name."""
    created = await store.create(run("a"))
    with pytest.raises(NotFoundError, match="not other"):
        await store.patch_status(ObjectRef("Run", "n", "a", "other"), {"phase": "X"}, version=version(created))
    await store.patch_status(ObjectRef("Run", "n", "a"), {"phase": "X"}, version=version(created))
    with pytest.raises(ConflictError, match="not other"):
        await store.update(run("a", metadata={"name": "a", "namespace": "n", "uid": "other"}))


async def test_an_update_without_a_version_is_unconditional(store: EmbeddedStore) -> None:
    """Loaders and tests need not read before they write. A no-op update keeps the resource version."""
    created = await store.create(run("a"))
    changed = await store.update(run("a", spec={"runtime": "node"}))
    same = await store.update(run("a", spec={"runtime": "node"}))
    assert (changed["metadata"]["generation"], changed["metadata"]["uid"]) == (2, created["metadata"]["uid"])
    assert same == changed


async def test_a_status_that_cannot_be_decoded_is_refused(store: EmbeddedStore) -> None:
    """The patch is rejected, so that a bug in Berth cannot make an object undecodable for all readers."""
    created = await store.create(run("a"))
    with pytest.raises(RefusedError, match=r"\$\.status\.phase") as caught:
        await store.patch_status(ref_of(created), {"phase": 7}, version=version(created))
    assert caught.value.code == 422
    assert store.get(ref_of(created)) == created


async def test_kinds_without_a_status_subresource(store: EmbeddedStore) -> None:
    """Their status is an ordinary field, and patch_status fails with NotFoundError."""
    workload = {"kind": "ConfigMap", "metadata": {"name": "a", "namespace": "n"}, "status": {"x": 1}}
    created = await store.create(workload)
    assert created["status"] == {"x": 1}
    with pytest.raises(NotFoundError, match="no status subresource"):
        await store.patch_status(ref_of(created), {"x": 2}, version=version(created))


async def test_equality_is_that_of_json(store: EmbeddedStore) -> None:
    """Replacing `true` with `1` is a change. Reordering keys is not."""
    created = await store.create(run("a"))
    first = await store.patch_status(ref_of(created), {"x": True, "c": [{"a": 1, "b": 2}]}, version=version(created))
    same = await store.patch_status(ref_of(created), {"c": [{"b": 2, "a": 1}]}, version=version_of(first))
    changed = await store.patch_status(ref_of(created), {"x": 1}, version=version_of(first))
    assert version_of(same) == version_of(first) < version_of(changed)


async def test_a_slow_watch_is_told_that_it_missed_events(store: EmbeddedStore) -> None:
    """A watch that falls behind the history gets GoneError once and then ends, so no event is skipped silently."""
    watch = store.watch("Run", 0)
    await store.create(run("first"))
    assert (await anext(watch)).version == 1
    for index in range(HISTORY + 1):
        await store.create(run(f"r{index}"))
    with pytest.raises(GoneError, match="behind"):
        await anext(watch)
    with pytest.raises(StopAsyncIteration):
        await anext(watch)


async def test_a_watch_may_be_as_slow_as_the_history_is_long(store: EmbeddedStore) -> None:
    """A watch that lags by exactly the history size loses no events."""
    watch = store.watch("Run", 0)
    for index in range(HISTORY):
        await store.create(run(f"r{index}"))
    assert [(await anext(watch)).version for _ in range(HISTORY)] == list(range(1, HISTORY + 1))


async def test_a_busy_kind_does_not_shorten_the_history_of_another(store: EmbeddedStore) -> None:
    """Pod heartbeats must not expire the history that Run watches need."""
    await store.create(run("a"))
    for index in range(HISTORY * 2):
        await store.create({"kind": "Pod", "metadata": {"name": f"p{index}", "namespace": "n"}})
    async with following(store, "Run", 0) as follower:
        assert told(await follower.take(1)) == [("ADDED", "a")]


async def test_a_version_from_another_store_is_gone(store: EmbeddedStore) -> None:
    """A watch from a version that the store has not reached fails with GoneError."""
    with pytest.raises(GoneError, match="newer"):
        await anext(store.watch("Run", 1))


async def test_closing_ends_a_wait(store: EmbeddedStore) -> None:
    """Another task can close a waiting watch, which then ends normally. A second close does nothing."""
    watch = store.watch("Run", 0)

    async def collect() -> list[str]:
        return [event.type.value async for event in watch]

    collecting = asyncio.create_task(collect())
    await asyncio.sleep(0)
    await store.create(run("a"))
    await watch.aclose()
    await watch.aclose()
    async with asyncio.timeout(5):
        assert await collecting == ["ADDED"]


async def test_a_cancelled_wait_loses_nothing(store: EmbeddedStore) -> None:
    """After a wait is cancelled, the next read still returns the next event."""
    watch = store.watch("Run", 0)
    waiting = asyncio.ensure_future(anext(watch))
    await asyncio.sleep(0)
    waiting.cancel()
    await asyncio.gather(waiting, return_exceptions=True)
    await store.create(run("a"))
    assert (await anext(watch)).version == 1


async def test_a_backlog_lets_other_tasks_run() -> None:
    """Reading a long history does not block the event loop."""
    store = EmbeddedStore(SCHEME)
    store.load(run(f"r{index}") for index in range(1000))
    turns = 0

    async def other() -> None:
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    task = asyncio.create_task(other())
    watch = store.watch("Run", 0)
    for _ in range(1000):
        await anext(watch)
    task.cancel()
    assert turns >= 10
