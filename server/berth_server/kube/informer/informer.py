"""Lists one Kubernetes kind in pages and then watches it, resuming each watch where the previous one ended.

The informer reconnects after errors and reports the age of its data. The only error that reaches the caller is
GoneError, such as for an expired resource version; the caller then lists again. The informer does not store or
interpret objects.

A resource is "absent", and counts as empty, if it is an add-on API that the cluster does not serve in a version that
Berth can read, or if it is optional and Berth is forbidden to list it.
"""

import asyncio
import random
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing, suppress
from dataclasses import replace
from typing import Final
from urllib.parse import quote

import aiohttp

from berth_server.api.ports import EventType, GoneError, KubeError, Listing, NotFoundError, RefusedError, WatchEvent
from berth_server.kube.client.api_errors import DisconnectedError, UnavailableError, is_outage, read_failure
from berth_server.kube.client.connection import JSON_TYPE, METADATA_LIST, METADATA_ONLY, Connection
from berth_server.kube.client.discovery import absence, older_api
from berth_server.kube.informer.pages import ListPage, newest_in, page_of, pages_of
from berth_server.kube.informer.watchlines import LineSplitter, event_of
from berth_server.objects.clock import Clock
from berth_server.objects.decode import Decoder
from berth_server.objects.followed import Absence, Api, Followed, OlderApi, Role
from berth_server.objects.steps import ShortSteps
from berth_server.observability.logging import Log
from berth_server.observability.metrics import Metrics
from berth_server.observability.outage_log import SAY_AGAIN_SECONDS, OutageLog

PAGE: Final = 500
PART: Final = 100
"""The number of objects that are decoded in one call, which takes a few milliseconds."""
WATCH_SECONDS: Final = 30
"""The timeout of a watch. Jitter varies it by up to a sixth.

The server sends a bookmark before it ends a watch. So even if no object changes, the data is at most about this old,
and the resource version does not expire.
"""
PROBE_SECONDS: Final = 3
"""The shortest watch that gets a bookmark. The server sends it about two seconds before the timeout."""
SILENCE_SECONDS: Final = 45.0
"""A watch that is silent for this long has outlived its timeout, so its connection is considered dead."""
_FULL_SECONDS: Final = WATCH_SECONDS * 5 / 6 - 1
"""The shortest timeout with jitter, less a second. A watch that lasted this long ended because of its timeout."""
_OK: Final = 200
BASE_SECONDS: Final = 0.2
CAP_SECONDS: Final = 10.0
"""The backoff after failures starts at BASE_SECONDS, and doubles up to this limit."""
_QUIET_SECONDS: Final = 2 * CAP_SECONDS
"""Errors this soon after an outage are not logged: an API server that starts also answers 403 and 404 for a moment."""
HEALTHY_SECONDS: Final = 10.0
"""A watch that lasted this long resets the backoff, even if it ended with an error."""
SHORT_SECONDS: Final = 1.0
"""A watch that closes sooner counts as a failure, because reopening it at once would be a hot loop."""


class Reconnect:
    """The backoff of one kind. Times are monotonic seconds, and `chance` is a random number from 0 to 1 for jitter.

    Consecutive failures back off exponentially, and Retry-After is honoured. A watch that the server closes normally is
    reopened at once, unless it was very short. A long-lived watch resets the backoff.
    """

    def __init__(self) -> None:
        self.failures = 0
        self._not_before = 0.0
        self._has_expired = False
        """Whether an expired version is among the consecutive failures."""

    def failed(self, now: float, *, chance: float, lived: float = 0.0, retry_after: float = 0.0) -> None:
        """Record that a request failed, or that a watch ended with an error after `lived` seconds."""
        if lived >= HEALTHY_SECONDS:
            self._reset()
        self.failures += 1
        # The exponent is limited so that it cannot overflow.
        longest = min(CAP_SECONDS, BASE_SECONDS * 2.0 ** min(self.failures - 1, 16))
        # Jitter keeps at least half of the delay, so that retries never come in a burst.
        self._not_before = now + max(longest * (0.5 + chance / 2), retry_after)

    def expired(self, now: float, *, chance: float, lived: float) -> None:
        """Record that a watch ended after `lived` seconds because the server no longer has its resource version.

        A server that has restarted says so at once. The outage is then over, so its failures must not delay the next
        list. Only versions that expire again and again back off.
        """
        if not self._has_expired:
            self._reset()
        self.failed(now, chance=chance, lived=lived)
        self._has_expired = True

    def closed(self, now: float, *, chance: float, lived: float) -> None:
        """Record that the server closed a watch normally after `lived` seconds."""
        if lived < SHORT_SECONDS:
            self.failed(now, chance=chance)
        else:
            self._reset()

    def listed(self) -> None:
        """Record a successful list. The failure count stays, so a watch that fails after each list still backs off."""
        self._not_before = 0.0

    def wait(self, now: float) -> float:
        """Return the seconds until the next request may be sent."""
        return max(self._not_before - now, 0.0)

    def _reset(self) -> None:
        self.failures = 0
        self._has_expired = False


def listings_of(page: ListPage, kind: str, decoder: Decoder, *, first: bool) -> Iterator[Listing]:
    """Decode a page and yield it in parts of at most PART objects. `first` marks the first page of a list."""
    items = page.items or []
    continue_token = page.metadata.continue_
    starts = range(0, len(items) or 1, PART)  # an empty page still yields one part
    for start in starts:
        resources, undecodable = decoder.decode_all(kind, items[start : start + PART])
        yield Listing(
            kind,
            page.metadata.version,
            resources,
            undecodable,
            first=first and start == 0,
            last=not continue_token and start == starts[-1],
        )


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
        self._connection = connection
        self._metrics = metrics
        self._log = OutageLog.of(log)
        """Logs an outage of the API server once for the whole process. Each answer must go to `answered`."""
        self._clock = clock
        self._monotonic = clock.monotonic
        self._silence = silence
        self._reconnect = Reconnect()
        self._last_data_at = clock.monotonic()
        self._logged = ""
        """The last failure that was logged. It is empty once the resource can be read again."""
        self._logged_at = 0.0
        self._quiet_until: float | None = None
        """After an outage, failures are not logged until this monotonic time."""
        self._absent: Absence | None = None
        self._older: OlderApi | None = None
        """How the cluster serves the resource, or None if it serves the resource as Berth declares it."""
        metrics.watch_last_event_age[followed.kind].set_function(self.age)

    @property
    def _api(self) -> Api:
        return self._followed.served_as(self._older)

    @property
    def _is_unreadable(self) -> bool:
        """Whether the cluster serves the resource only in an API version that Berth cannot decode."""
        return not self._followed.reads(self._api.version)

    def age(self) -> float:
        """Return the seconds since the API server last sent data, or since the start if it has sent none."""
        return self._monotonic() - self._last_data_at

    async def list(self) -> AsyncIterator[Listing]:
        """Yield all objects from a consistent read. After a failure, retry from the first page until it succeeds.

        For an absent resource, yield one empty page that says why it is absent.
        """
        while True:
            await asyncio.sleep(self._reconnect.wait(self._monotonic()))
            absent = None
            try:
                await self._discover()
                if self._is_unreadable:
                    absent = Absence.OTHER_VERSION
                    self._log_absence(absent)
                    yield Listing(self._kind, version=0, resources=(), absent=absent, older=self._older)
                else:
                    async with aclosing(pages_of(self._page)) as pages:
                        async for page, is_first in pages:
                            for part in listings_of(page, self._kind, self._decoder, first=is_first):
                                yield replace(part, older=self._older)
            except KubeError as error:
                absent = await absence(self._connection, self._followed, self._api, error)
                is_newly_forbidden = absent is Absence.FORBIDDEN and self._absent is not absent
                # A 403 just after an outage may come from an API server that has not read its roles yet.
                if absent is None or (is_newly_forbidden and self._is_quiet):
                    self._fail(error)
                    continue
                self._log_absence(absent)  # before the page takes effect, because the caller may pause after it
                yield Listing(self._kind, version=0, resources=(), absent=absent)
            self._reconnect.listed()
            self._succeed()
            self._log_absence(absent)
            return

    async def watch(self, since: int) -> AsyncIterator[WatchEvent]:
        """Yield all changes after `since`, over any number of watches.

        Raises GoneError when the server no longer has those changes, or when the resource becomes absent or stops being
        absent.
        """
        if self._absent:
            await self._poll_while_absent()
            raise GoneError(f"{self._followed.api.resource} can be listed again")
        version = since
        can_skip_check = True  # the check for a restore of etcd, which is not needed right after a list
        while True:
            await asyncio.sleep(self._reconnect.wait(self._monotonic()))
            opened = self._monotonic()
            try:
                if not can_skip_check:
                    await self._check_can_resume(version)
                version_at_open = version
                can_skip_check = False
                spread = random.uniform(5 / 6, 7 / 6)  # noqa: S311 -- jitter, so that watches do not end together
                async for event in self._stream(version, round(WATCH_SECONDS * spread)):
                    version = max(version, event.version)
                    yield event
                # If the watch advanced and ran until its timeout, etcd was not restored, so skip the next check.
                can_skip_check = version > version_at_open and self._monotonic() - opened >= _FULL_SECONDS
            except NotFoundError as error:
                # The list that follows logs why the resource is missing.
                self._ended("gone", None, opened)
                raise GoneError(str(error)) from None
            except GoneError as error:
                self._ended("gone", error, opened)
                raise
            except KubeError as error:
                self._ended("error", error, opened)
            else:
                self._ended("closed", None, opened)

    async def newest(self) -> int:
        """Return the API server's current resource version for this kind. Raises a KubeError.

        A list without a resourceVersion is a consistent read, so a lagging cache cannot affect the result. An absent
        resource has version 0.
        """
        probed = await self._probe()
        return 0 if isinstance(probed, Absence) else probed

    async def version_to_reach(self, since: int, namespace: str) -> int:
        """Return the version that a watch at `since` must reach to show all changes so far. Raises a KubeError.

        With a `namespace`, the watch need only show the objects that exist there.
        """
        if namespace:
            # One page of metadata usually has the whole namespace, and saves the second that a bookmark takes.
            path = self._api.path(quote(namespace, safe=""))
            params = {"limit": str(PAGE), **self._selection()}
            page = page_of(await self._connection.request("GET", path, params=params, accept=METADATA_LIST))
            if not page.metadata.continue_:
                return newest_in(page)
            newest = page.metadata.version
        else:
            newest = await self.newest()
        return newest if newest <= since else await self.last_change(since, newest)

    async def last_change(self, since: int, until: int) -> int:
        """Return the version of the last change after `since` and up to `until`, or `since` if there is none.

        Any write to the cluster raises the version of a list, but a quiet watch shows that only in its next bookmark. A
        second, short watch gets a bookmark sooner. If that watch does not reach `until` in time, the result is `until`.
        """
        if not since:
            return until  # a watch from 0 starts with the current objects, in any order
        last = since
        probe = self._stream(since, PROBE_SECONDS, feeds_view=False)
        with suppress(KubeError, TimeoutError):
            async with asyncio.timeout(PROBE_SECONDS), aclosing(probe) as events:
                async for event in events:
                    if not event.version:
                        break  # the event's version is unreadable, so the last change is unknown
                    if event.type is not EventType.BOOKMARK and event.version <= until:
                        last = max(last, event.version)
                    if event.version >= until:
                        return last
        return until

    async def _probe(self) -> int | Absence:
        """List one object, and return the list's version or why the resource is absent. Raises a KubeError."""
        if self._is_unreadable:
            return Absence.OTHER_VERSION
        params = {"limit": "1", **self._selection()}
        answer = await self._connection.request("GET", self._api.path(), params=params, accept=METADATA_LIST)
        try:
            return page_of(answer).metadata.version
        except KubeError as error:
            if absent := await absence(self._connection, self._followed, self._api, error):
                return absent
            raise

    async def _poll_while_absent(self) -> None:
        """Poll until the resource is available, or absent for another reason. The interval grows to ten seconds."""
        polls = Reconnect()
        while True:
            polls.failed(self._monotonic(), chance=_chance())  # counting each poll as a failure doubles the interval
            await asyncio.sleep(polls.wait(self._monotonic()))
            try:
                if await self._is_served_differently() or await self._probe() is not self._absent:
                    return
            except KubeError as error:
                self._fail(error)
            else:
                self._succeed()

    async def _check_can_resume(self, version: int) -> None:
        """Raise GoneError if etcd was restored to before `version`, because a watch from there would miss events.

        A restore restarts the API server and so ends every watch, which is why a check between watches is enough.
        """
        # An upgrade restarts the API server too.
        if self._older is not None and await self._is_served_differently():
            raise NotFoundError(f"{self._followed.api.resource} is served differently now")
        newest = await self._probe()
        if isinstance(newest, Absence):
            raise NotFoundError(f"{self._followed.api.resource} can no longer be listed")
        if newest < version:
            raise GoneError(f"the API server is at version {newest}, older than {version}, which was seen")

    # --- list -----------------------------------------------------------------------------------------------------

    async def _discover(self) -> None:
        """Ask API discovery in which version the cluster serves the resource, and read that version from now on."""
        before = self._older
        self._older = await older_api(self._connection, self._followed)
        if self._older != before and self._api != self._followed.api and not self._is_unreadable:
            self._log.info(f"reading {self._api.resource} as {self._api.version}", kind=self._kind)

    async def _is_served_differently(self) -> bool:
        return await older_api(self._connection, self._followed) != self._older

    async def _page(self, token: str) -> ListPage:
        params = {"limit": str(PAGE), **self._selection()}
        if token:
            params["continue"] = token
        accept = METADATA_LIST if self._followed.metadata_only else JSON_TYPE
        answer = await self._connection.request("GET", self._api.path(), params=params, accept=accept)
        # A 410 means that the continue token expired. The list restarts, as after any other failure.
        return page_of(answer)

    # --- watch ----------------------------------------------------------------------------------------------------

    async def _stream(self, version: int, seconds: int, *, feeds_view: bool = True) -> AsyncGenerator[WatchEvent, None]:
        """Yield the events of one watch request, which starts after `version` and lasts `seconds`.

        `feeds_view` is false for the probe of `last_change`. Its events do not reach the view, so they must not reset
        `age`.
        """
        params = {
            "watch": "1",
            "allowWatchBookmarks": "true",
            "resourceVersion": str(version),
            "timeoutSeconds": str(seconds),
            **self._selection(),
        }
        path = self._api.path()
        accept = METADATA_ONLY if self._followed.metadata_only else JSON_TYPE
        stream = self._connection.stream(path, params=params, accept=accept, silence=self._silence, age=self.age)
        async with stream as response:
            if response.status != _OK:
                raise read_failure(response.status, await response.read(), response.headers.get("Retry-After"))
            if feeds_view:
                self._succeed()
            splitter = LineSplitter()
            pause = ShortSteps(self._clock)
            last_chunk_done_at = 0.0
            while chunk := await response.content.readany():
                now = self._monotonic()
                if feeds_view:
                    self._last_data_at = now
                for line in splitter.feed(chunk):
                    yield event_of(self._kind, line, self._decoder)
                    await pause()  # `readany` does not yield to other tasks while it has data
                # The stream is busy if this chunk came soon after the previous chunk was handled. `moderation` is both
                # that threshold and the length of the pause, in seconds.
                if now - last_chunk_done_at < self._followed.moderation:
                    await self._pause_for_batch(response)
                last_chunk_done_at = self._monotonic()

    async def _pause_for_batch(self, response: aiohttp.ClientResponse) -> None:
        """Pause a busy stream so that events arrive in batches.

        Waking up to read the socket costs twice as much as handling an event.
        """
        transport = None if response.connection is None else response.connection.transport
        if transport is not None:
            transport.pause_reading()
            await asyncio.sleep(self._followed.moderation)
            transport.resume_reading()

    def _ended(self, cause: str, error: KubeError | None, opened: float) -> None:
        """Count the end of a watch that began at `opened`, and set the backoff. `cause` is the label of the metric."""
        self._metrics.watch_restarts[self._kind, cause].inc()
        now = self._monotonic()
        lived = now - opened
        # A load balancer cuts a watch that is idle for its timeout. If more is wrong, the next request says so.
        has_worked = self._last_data_at >= opened and lived >= SHORT_SECONDS
        if error is None or (has_worked and isinstance(error, DisconnectedError)):
            self._reconnect.closed(now, chance=_chance(), lived=lived)
        elif isinstance(error, GoneError):
            self._reconnect.expired(now, chance=_chance(), lived=lived)  # this is normal, so it is not logged
        else:
            self._fail(error, lived=lived)

    # --- shared by list and watch ---------------------------------------------------------------------------------

    def _selection(self) -> dict[str, str]:
        return {"labelSelector": self._followed.selector} if self._followed.selector else {}

    def _fail(self, error: KubeError, *, lived: float = 0.0) -> None:
        """Back off after a failed request, and log the failure unless it is part of an outage."""
        now = self._monotonic()
        retry_after = error.retry_after if isinstance(error, UnavailableError) else 0.0
        self._reconnect.failed(now, chance=_chance(), lived=lived, retry_after=retry_after)
        if is_outage(error):
            self._report_outage(error, now)
        # Another watch or the election has noticed an outage, so this failure is probably a part of it.
        elif self._log.in_outage and self._quiet_until is None:
            self._quiet_until = now + _QUIET_SECONDS
        if not self._is_quiet:
            self._log.answered(self._kind)
            self._log_failure(error, now)

    def _report_outage(self, error: KubeError, now: float) -> None:
        """Report an outage, unless an optional resource may fail alone, as when its conversion webhook is down."""
        followed = self._followed
        is_required = followed.role is Role.ITEM or not (followed.optional or followed.addon)
        if is_required or error.is_unreachable:
            self._log.unanswered(self._kind, str(error))
        else:
            self._log.answered(self._kind)
        # The quiet time is extended for as long as the outage lasts. A resource that fails alone gets it only once.
        if self._log.in_outage or self._quiet_until is None:
            self._quiet_until = now + _QUIET_SECONDS

    @property
    def _is_quiet(self) -> bool:
        return self._quiet_until is not None and self._monotonic() < self._quiet_until

    def _log_failure(self, error: KubeError, now: float) -> None:
        if isinstance(error, NotFoundError):
            api = self._followed.api
            message = (
                f"the API server has no {api.resource} of {api.group}/{api.version}: waiting until its CRD is installed"
            )
        elif isinstance(error, RefusedError) and error.reason == "Forbidden":
            message = f"{error}: add list and watch on {self._followed.api.resource} to Berth's ClusterRole"
        else:
            message = str(error)
        if message != self._logged or now - self._logged_at >= SAY_AGAIN_SECONDS:
            self._logged = message
            self._logged_at = now
            self._log.warning(message, kind=self._kind)

    def _log_absence(self, absent: Absence | None) -> None:
        """Log one line when the resource becomes absent, and one when it is available again."""
        if absent is self._absent:
            return
        self._absent = absent
        api = self._followed.api
        if absent is Absence.NOT_SERVED:
            self._log.info(f"{api.resource} {api.version} is not served: it counts as empty", kind=self._kind)
        elif absent is Absence.FORBIDDEN:
            remedy = f"add list and watch on {api.resource} to Berth's ClusterRole"
            self._log.warning(f"cannot list {api.resource}, so {self._followed.limitation}: {remedy}", kind=self._kind)
        elif absent is Absence.OTHER_VERSION:
            problem = f"{api.resource} is served only as {self._api.version}, which Berth cannot read"
            self._log.warning(f"{problem}, so {self._followed.limitation}", kind=self._kind)
        else:
            self._log.info(f"{api.resource} is available now", kind=self._kind)

    def _succeed(self) -> None:
        """Record that the API server has answered: reset `age`, and end the reports of an outage or a failure."""
        self._last_data_at = self._monotonic()
        self._quiet_until = None
        self._log.answered(self._kind)
        if self._logged:
            self._logged = ""
            self._log.info(f"{self._followed.api.resource} can be read again", kind=self._kind)


def _chance() -> float:
    return random.random()  # noqa: S311 -- spreads retries
