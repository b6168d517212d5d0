"""Lists one Kubernetes kind in pages and then watches it, resuming each watch where the previous one ended.

The informer reconnects after errors and reports the age of its data. The only error that reaches the caller is
GoneError, such as for an expired resource version; the caller then lists again. The informer does not store or
interpret objects.

A resource is "absent", and counts as empty, if it is an add-on API that the cluster does not serve in a version that
Berth can read, or if it is optional and Berth is forbidden to list it. `watch` then only polls, and raises
GoneError when that changes.

A restore of etcd from a backup takes the versions back. A watch that resumed at version 900 of a cluster which is now
at 700 would miss the next changes. So before it resumes, the informer compares its version with the API server's,
unless the last watch has advanced and has run until its timeout.

An HTTP 200 does not prove that a watch works. For example, a damaged record in etcd ends every watch from before it
with an error. A watch that fails without advancing does not make the data younger, and a second one causes a new list.

The last section serves code that waits for the watch to catch up, such as a new leader. It finds the version that the
watch must reach, with requests of its own that do not disturb the watch.
"""

import asyncio
import random
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, suppress
from dataclasses import replace
from typing import Final

from berth_server.api.ports import EventType, GoneError, KubeError, Listing, NotFoundError, WatchEvent
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.errors import DisconnectedError, UnavailableError
from berth_server.kube.informer.backoff import SHORT_WATCH_SECONDS, RequestBackoff, random_chance
from berth_server.kube.informer.endpoint import ResourceEndpoint
from berth_server.kube.informer.health import ResourceHealth
from berth_server.kube.informer.pages import listings_of, newest_in, pages_of
from berth_server.objects.clock import Clock
from berth_server.objects.decode import Decoder
from berth_server.objects.followed import Absence, Followed, OlderApi
from berth_server.observability.logging import Log
from berth_server.observability.metrics import Metrics

WATCH_SECONDS: Final = 30
"""The timeout of a watch. Jitter varies it by up to a sixth.

The server sends a bookmark before it ends a watch. So even if no object changes, the data is at most about this old,
and the resource version does not expire.
"""
PROBE_SECONDS: Final = 3
"""The shortest watch that gets a bookmark. The server sends it about two seconds before the timeout."""
_QUIET_SECONDS: Final = 1
"""The shortest timeout of a watch."""
SILENCE_SECONDS: Final = 45.0
"""A watch that is silent for this long has outlived its timeout, so its connection is considered dead."""
_FULL_WATCH_SECONDS: Final = WATCH_SECONDS * 5 / 6 - 1
"""The shortest timeout with jitter, less a second. A watch that lasted this long ended because of its timeout."""
_NO_VERSION: Final = 0
"""The resource version of an absent resource, and of an event whose version cannot be read."""


class Informer:
    """Lists and watches one kind. A single caller alternates between `list` and `watch`."""

    def __init__(
        self,
        followed: Followed,
        decoder: Decoder,
        connection: Connection,
        metrics: Metrics,
        log: Log,
        clock: Clock,
        *,
        silence: float = SILENCE_SECONDS,
    ) -> None:
        self._followed = followed
        self._kind = followed.kind
        self._decoder = decoder
        self._metrics = metrics
        self._monotonic = clock.monotonic
        self._backoff = RequestBackoff()
        self._has_failed_without_advancing = False
        """Whether that is true of the last watch that the API server has accepted."""
        self._health = ResourceHealth(followed, log, clock)
        self._endpoint = ResourceEndpoint(followed, decoder, connection, self._health, clock, silence)
        metrics.watch_last_event_age[followed.kind].set_function(self.age)

    def age(self) -> float:
        """Return the seconds since the API server last sent data, or since the start if it has sent none."""
        return self._health.age()

    # --- list -----------------------------------------------------------------------------------------------------

    async def list(self) -> AsyncIterator[Listing]:
        """Yield all objects from a consistent read. After a failure, retry from the first page until it succeeds.

        For an absent resource, yield one empty page that says why it is absent.
        """
        empty_page: Listing | None = None
        while empty_page is None:
            await self._wait_out(self._backoff)
            try:
                await self._endpoint.discover()
                if self._endpoint.is_unreadable:
                    empty_page = self._empty_page(Absence.OTHER_VERSION, older=self._endpoint.older)
                else:
                    async with aclosing(self._list_once()) as listings:
                        async for listing in listings:
                            yield listing
                    self._record_complete_list()
                    self._record_absence(None)
                    return
            except KubeError as error:
                absent = await self._confirmed_absence(error)
                if absent is None:
                    self._record_failure(error)
                else:
                    empty_page = self._empty_page(absent)

        # The resource is absent. Record that first, because the caller may pause after the page.
        self._record_absence(empty_page.absent)
        yield empty_page
        self._record_complete_list()

    def _empty_page(self, absent: Absence, *, older: OlderApi | None = None) -> Listing:
        return Listing(self._kind, _NO_VERSION, resources=(), absent=absent, older=older)

    def _record_complete_list(self) -> None:
        self._backoff.record_list()
        self._health.record_success()

    async def _list_once(self) -> AsyncGenerator[Listing, None]:
        async with aclosing(pages_of(self._endpoint.fetch_page)) as pages:
            async for page, is_first in pages:
                for listing in listings_of(page, self._kind, self._decoder, first=is_first):
                    yield replace(listing, older=self._endpoint.older)

    async def _confirmed_absence(self, error: KubeError) -> Absence | None:
        """Return why the resource is absent, judging by the error of its list, or None if the list is to be retried."""
        absent = await self._endpoint.absence_shown_by(error)
        is_newly_forbidden = absent is Absence.FORBIDDEN and self._health.absence is not absent
        if is_newly_forbidden and self._health.is_quiet:
            return None  # a 403 just after an outage may come from an API server that has not read its roles yet
        return absent

    def _record_absence(self, absent: Absence | None) -> None:
        self._health.record_absence(absent, self._endpoint.api.version)

    # --- watch ----------------------------------------------------------------------------------------------------

    async def watch(self, since: int) -> AsyncIterator[WatchEvent]:
        """Yield all changes after `since`, over any number of watches.

        Raises GoneError when the server no longer has those changes or fails to send them, or when the resource becomes
        absent or stops being absent.
        """
        if self._health.absence:
            await self._poll_while_absent()
            raise GoneError(f"{self._followed.api.resource} can be listed again")

        version = since
        must_check_for_restore = False
        while True:
            await self._wait_out(self._backoff)
            opened_at = self._monotonic()
            version_at_open = version
            data_at_open = self._health.last_data_at
            try:
                if must_check_for_restore:
                    await self._check_can_resume(version)
                async for event in self._endpoint.stream(version, _jittered_watch_seconds()):
                    version = max(version, event.version)
                    yield event
            except NotFoundError as error:
                # The list that follows logs why the resource is missing.
                self._record_watch_end("gone", None, opened_at)
                raise GoneError(str(error)) from None
            except GoneError as error:
                self._record_watch_end("gone", error, opened_at)
                raise
            except KubeError as error:
                must_check_for_restore = True
                has_failed = self._record_watch_end("error", error, opened_at)
            else:
                # Only a watch that has advanced and has run until its timeout proves that etcd was not restored.
                ran_normally = version > version_at_open and self._monotonic() - opened_at >= _FULL_WATCH_SECONDS
                must_check_for_restore = not ran_normally
                has_failed = self._record_watch_end("closed", None, opened_at)

            self._record_progress(data_at_open, is_stuck=has_failed and version == version_at_open)

    def _record_progress(self, data_at_open: float, *, is_stuck: bool) -> None:
        """Restore the age from before a watch that has failed without advancing. Raises GoneError if that repeats."""
        if not is_stuck:
            self._has_failed_without_advancing = False
            return
        if self._health.last_data_at == data_at_open:
            return  # the API server has not accepted the watch, as in an outage

        self._health.last_data_at = data_at_open
        if self._has_failed_without_advancing:
            raise GoneError(f"the watches of {self._followed.api.resource} fail without advancing")
        self._has_failed_without_advancing = True

    async def _poll_while_absent(self) -> None:
        """Poll until the resource is available, or absent for another reason. The interval grows to ten seconds."""
        poll_backoff = RequestBackoff()
        while True:
            # Counting each poll as a failure doubles the interval.
            poll_backoff.record_failure(self._monotonic(), chance=random_chance())
            await self._wait_out(poll_backoff)
            try:
                if await self._has_absence_changed():
                    return
            except KubeError as error:
                self._record_failure(error)
            else:
                self._health.record_success()

    async def _has_absence_changed(self) -> bool:
        if await self._endpoint.is_served_differently():
            return True
        return await self._endpoint.probe() is not self._health.absence

    async def _check_can_resume(self, version: int) -> None:
        """Raise GoneError if etcd was restored to before `version`, because a watch from there would miss events.

        A restore restarts the API server and so ends every watch, which is why a check between watches is enough.
        Raises NotFoundError if the resource has become absent or is served differently, which also needs a new list.
        """
        # An upgrade restarts the API server too.
        if self._endpoint.older is not None and await self._endpoint.is_served_differently():
            raise NotFoundError(f"{self._followed.api.resource} is served differently now")

        newest = await self._endpoint.probe()
        if isinstance(newest, Absence):
            raise NotFoundError(f"{self._followed.api.resource} can no longer be listed")
        if newest < version:
            raise GoneError(f"the API server is at version {newest}, older than {version}, which was seen")

    def _record_watch_end(self, metric_label: str, error: KubeError | None, opened_at: float) -> bool:
        """Count the end of a watch, and set the backoff for the next one. Return whether the watch has failed."""
        self._metrics.watch_restarts[self._kind, metric_label].inc()

        now = self._monotonic()
        lived = now - opened_at
        has_worked = self._health.last_data_at >= opened_at and lived >= SHORT_WATCH_SECONDS
        # A load balancer cuts a watch that is idle for its timeout. If more is wrong, the next request shows that.
        was_cut_while_idle = has_worked and isinstance(error, DisconnectedError)
        if error is None or was_cut_while_idle:
            self._backoff.record_closed_watch(now, chance=random_chance(), lived=lived)
            return not has_worked or self._endpoint.is_inside_event
        if isinstance(error, GoneError):
            self._backoff.record_expired_version(now, chance=random_chance(), lived=lived)  # normal, so not logged
        else:
            self._record_failure(error, lived=lived)
        return True

    # --- how far a watch must catch up ----------------------------------------------------------------------------

    async def newest(self) -> int:
        """Return the API server's current resource version for this kind. Raises a KubeError.

        A list without a resourceVersion is a consistent read, so a lagging cache cannot affect the result. An absent
        resource has version 0.
        """
        probed = await self._endpoint.probe()
        return _NO_VERSION if isinstance(probed, Absence) else probed

    async def version_to_reach(self, since: int, namespace: str) -> int:
        """Return the version that a watch at `since` must reach to show all changes so far. Raises a KubeError.

        With a `namespace`, the watch need only show the objects that exist there.
        """
        if not namespace:
            return await self._version_with_all_changes(since, list_version=await self.newest())

        # One page of metadata usually has the whole namespace, and saves the second that a bookmark takes.
        page = await self._endpoint.fetch_namespace_metadata(namespace)
        has_whole_namespace = not page.metadata.continue_
        if has_whole_namespace:
            return newest_in(page)
        return await self._version_with_all_changes(since, list_version=page.metadata.version)

    async def _version_with_all_changes(self, since: int, list_version: int) -> int:
        """Return the version that a watch at `since` must reach to show all that a list at `list_version` has."""
        if list_version <= since:
            return list_version
        return await self.last_change(since, list_version)

    async def last_change(self, since: int, until: int) -> int:
        """Return the version of the last change after `since` and up to `until`, or `since` if there is none.

        Any write to the cluster raises the version of a list, but a quiet watch shows that only in its next bookmark. A
        second, short watch gets a bookmark sooner. If that watch does not reach `until` in time, the result is `until`.
        """
        if since == _NO_VERSION:
            return until  # a watch from 0 starts with the current objects, in any order

        last_change = since
        short_watch = self._endpoint.stream(since, PROBE_SECONDS, feeds_view=False)
        with suppress(KubeError, TimeoutError):
            async with asyncio.timeout(PROBE_SECONDS), aclosing(short_watch) as events:
                async for event in events:
                    if event.version == _NO_VERSION:
                        break  # the event's version is unreadable, so the last change is unknown
                    if event.type is not EventType.BOOKMARK and event.version <= until:
                        last_change = max(last_change, event.version)
                    if event.version >= until:
                        return last_change
        return until

    async def last_served_change(self, since: int) -> int:
        """Like `version_to_reach`, but takes the word of the API server's watch cache. Raises a KubeError.

        That cache may not get to the version of a list for minutes if the resource is quiet, as with an older etcd, or
        if another API server has answered the list. So it is enough that a second watch runs out without any change.
        """
        until = await self.newest()
        if since == _NO_VERSION:
            return until

        while since < until:
            opened_at = self._monotonic()
            version_at_open = since
            async with aclosing(self._endpoint.stream(since, _QUIET_SECONDS, feeds_view=False)) as events:
                async for event in events:
                    if event.version == _NO_VERSION:
                        return until
                    if event.type is not EventType.BOOKMARK:
                        since = max(since, event.version)
                    if event.version >= until:
                        return min(since, until)
            if self._monotonic() - opened_at < _QUIET_SECONDS * 0.9:
                return until  # the API server has ended the watch early, and may have had more to send
            if since == version_at_open:
                return since
        return until

    # --- backoff --------------------------------------------------------------------------------------------------

    async def _wait_out(self, backoff: RequestBackoff) -> None:
        await asyncio.sleep(backoff.seconds_left(self._monotonic()))

    def _record_failure(self, error: KubeError, *, lived: float = 0.0) -> None:
        """Back off after a failed request, and log the failure unless it is part of an outage."""
        now = self._monotonic()
        retry_after = error.retry_after if isinstance(error, UnavailableError) else 0.0
        self._backoff.record_failure(now, chance=random_chance(), lived=lived, retry_after=retry_after)
        self._health.record_failure(error, now)


def _jittered_watch_seconds() -> int:
    spread = random.uniform(5 / 6, 7 / 6)  # noqa: S311 -- jitter, so that watches do not end together
    return round(WATCH_SECONDS * spread)
