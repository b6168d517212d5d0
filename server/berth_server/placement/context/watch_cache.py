"""Tracks how current Berth's cache of each watched kind is.

`Ingest` records in a `WatchCache` which objects exist, and how far the list and the watch have got. `Freshness`
confirms a cache with the API server, for the calls that need to know.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Final

import msgspec

from berth_server.api.ports import KubeError, Store
from berth_server.objects.clock import Clock
from berth_server.objects.decode import Undecodable
from berth_server.objects.followed import Absence, OlderApi
from berth_server.objects.frozen import Mutable
from berth_server.objects.resources import Identity, Resource

Named = tuple[str, str]
"""(namespace, name) of an object."""

CONFIRM_SECONDS: Final = 4.0
"""The longest that a call waits to learn that the cache is up to date. A quiet kind needs one or two seconds."""
_MAX_OPEN_REQUESTS: Final = 64
"""The most requests that such calls have open at the API server."""


class WatchCache(Mutable):
    """The progress of the list and watch of one kind."""

    # What has been applied.
    version: int = 0
    """The resourceVersion up to which all changes have been applied."""
    known: dict[Named, tuple[str, int]] = msgspec.field(default_factory=dict)
    """(namespace, name) -> (UID, newest observed version), for each object that exists."""
    confirmed_at: float | None = None
    """The monotonic time up to which `Freshness.refresh` has shown that the cache has every change."""

    # The progress of lists.
    listed: bool = False
    """Whether a list has been applied up to its last page."""
    unlisted: dict[Named, tuple[str, int]] = msgspec.field(default_factory=dict)
    """During a list: the known objects that no page has contained yet. It starts as a copy of `known`."""
    pages: int = 0
    """The number of pages that the latest list has delivered."""
    most_pages: int = 0
    """The most pages that any list has delivered. It stops growing if each list fails at the same object."""

    # Objects that cannot be decoded.
    undecodable_keys: set[Named] = msgspec.field(default_factory=set)
    """Objects whose newest version cannot be decoded. The state has a substitute, an older version, or nothing."""
    hiding_keys: set[Named] = msgspec.field(default_factory=set)
    """The undecodable objects that may use any capacity, such as a claim whose allocation is unreadable."""
    nameless: int = 0
    """The number of objects with unreadable metadata, counted from the start of the last list."""

    # Whether, and how, the kind can be listed.
    listed_absent: Absence | None = None
    """Why the last list found the kind absent. None if it could be listed."""
    absent_lists: int = 0
    """How many lists have found the kind absent."""
    overdue: int = 0
    """How many lists or catch-ups are still running that the server has stopped waiting for."""
    older: OlderApi | None = None
    """How the cluster serves the kind, if it is too old to serve it as Berth declares it."""

    @property
    def absent(self) -> Absence | None:
        """Why the objects of this kind are not known, or None if they are."""
        return Absence.UNAVAILABLE if self.overdue else self.listed_absent

    def has_version_of(self, found: Resource | Undecodable) -> bool:
        """Whether the state already has this exact version, as is true for most objects in a relist."""
        if found.metadata is None:
            return False
        key = key_of(found.metadata)
        known_version = self.known.get(key)
        if known_version is None:
            return False
        return known_version == (found.metadata.uid, found.metadata.version) and key not in self.undecodable_keys

    def reset_versions(self) -> None:
        """Forget all versions but keep the objects, so that any list counts as newer than the cache."""
        self.version = 0
        self.known = {key: (uid, 0) for key, (uid, _version) in self.known.items()}

    @property
    def undecodable(self) -> int:
        """The number of objects that currently cannot be decoded."""
        return len(self.undecodable_keys) + self.nameless


def key_of(metadata: Identity) -> Named:
    """Return the key of an object in a WatchCache."""
    return metadata.namespace, metadata.name


class Freshness:
    """Confirms the caches of an `Ingest`. `age` and `wait_for` are its methods of those names.

    A watch without events may be healthy, or may lag. For example, a caller accepts a cache that is at most 5 s old,
    and the watch of Nodes has been silent for 20 s. Before refusing the call, Berth tries to confirm the cache. It asks
    the API server which version the cache must have, and waits briefly until the cache has reached it.
    """

    def __init__(
        self,
        store: Store,
        clock: Clock,
        watch_caches: Mapping[str, WatchCache],
        age: Callable[[str], float],
        wait_for: Callable[[str, int, float], Awaitable[bool]],
    ) -> None:
        self._store = store
        self._clock = clock
        self._watch_caches = watch_caches
        self._age = age
        self._wait_for = wait_for
        self._lock_by_kind = {kind: asyncio.Lock() for kind in watch_caches}
        self._request_slots = asyncio.Semaphore(_MAX_OPEN_REQUESTS)

    async def refresh(self, max_age: float, seconds: float) -> None:
        """Try for `seconds` to bring the age of every cache below `max_age`.

        A healthy watch without events looks like one that lags, so this asks the API server. Unlike `Ingest.catch_up`
        it never relists, which no caller may cause.
        """
        # Include the kinds that would become too old during the wait. For a small `max_age`, take half of it.
        wanted_age = max(max_age - CONFIRM_SECONDS, max_age / 2)
        await _all_succeed_within(seconds, (self._refresh_kind(kind, wanted_age) for kind in self._watch_caches))

    async def _refresh_kind(self, kind: str, wanted_age: float) -> bool:
        # With the lock, a concurrent call finds the cache confirmed by the first call, and sends no request of its own.
        async with self._lock_by_kind[kind]:
            if self._age(kind) <= wanted_age:
                return True
            return await self._confirm(kind)

    async def shows_namespace(self, kinds: Iterable[str], namespace: str, seconds: float) -> bool:
        """Wait until the caches have all objects that the namespace has now. Return False if `seconds` pass first."""
        # A kind that Berth cannot list has no version to reach, and a cache of age 0 is known to be up to date.
        unsure = [kind for kind in kinds if not self._watch_caches[kind].absent and self._age(kind) > 0]
        return await _all_succeed_within(seconds, (self._confirm(kind, namespace) for kind in unsure))

    async def _confirm(self, kind: str, namespace: str = "") -> bool:
        """Return whether the cache has caught up with the API server, for one namespace or else for all."""
        cache = self._watch_caches[kind]
        began = self._clock.monotonic()
        try:
            async with self._request_slots:
                version = await self._store.version_to_reach(kind, cache.version, namespace)
        except KubeError:
            return False
        is_reached = await self._wait_for(kind, version, began + CONFIRM_SECONDS)
        if is_reached and not namespace:
            cache.confirmed_at = began  # the cache's age now counts from here
        return is_reached


async def _all_succeed_within(seconds: float, checks: Iterable[Awaitable[bool]]) -> bool:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            return all(await asyncio.gather(*checks))
    return False
