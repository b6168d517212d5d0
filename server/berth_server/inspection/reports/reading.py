"""Reads Events, workloads and Kueue's Workloads for one call, within its limits and the rights of its caller.

One list of a namespace usually answers every question about it. Only if that has several pages is each object looked
up, as `kubectl describe` does. A failure never fails the call: it becomes one note for each resource.
"""

import asyncio
import re
from collections import defaultdict
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from http import HTTPStatus
from typing import Final, Generic, TypeVar

import msgspec

from berth_server.api.errors import PlacementError
from berth_server.api.explanation import MayList
from berth_server.api.ports import Found, KubeError, Lookup, RefusedError
from berth_server.inspection.reports.subjects import ReportSubject
from berth_server.objects.followed import Api
from berth_server.objects.frozen import Mutable
from berth_server.objects.repair import decode_served
from berth_server.objects.reports import CORE_EVENTS, KUEUE_VERSIONS, LIMITATIONS, Conditioned, Event, KueueWorkload
from berth_server.objects.steps import ShortSteps

MAX_LISTS: Final = 100
"""The most pages that one call requests from the API server."""
_SPECIAL: Final = re.compile(r"[\\,=]")
"""The characters that a field selector must escape."""
T = TypeVar("T", bound=Event | Conditioned)


class _Page(Mutable, Generic[T]):
    """The result of one list request."""

    by_name: dict[str, list[T]] = msgspec.field(default_factory=lambda: defaultdict(list))
    """An Event is under the name of its object, a Kueue Workload under those of its owners, others under their own."""
    cut_from: Api | None = None
    """The resource that was listed, if it has more objects than this page. Otherwise None."""
    is_whole: bool = False
    """Whether all that was asked for has been read, so that any other object does not exist."""


class Reading:
    """The limits and the notes that all reads of one call share."""

    def __init__(self, lookup: Lookup | None, may_list: MayList | None, seconds: float, pause: ShortSteps) -> None:
        """`may_list` checks the caller's right to list, and None skips that. All reads must end within `seconds`."""
        self._lookup = lookup
        self._may_list = may_list
        self._deadline = asyncio.get_running_loop().time() + seconds
        self._lists = 0
        self._notes: dict[str, str] = {}
        """The first problem with each resource, as a sentence for the answer."""
        self._served: dict[Api, bool] = {}
        """Whether the API server serves each resource that was asked for."""
        self.pause = pause

    @property
    def notes(self) -> list[str]:
        """A sentence for each resource that was not read in full."""
        return sorted(self._notes.values())

    def note_limit(self, api: Api) -> None:
        """Record that a limit has left something out."""
        self._notes.setdefault(api.name, f"Some {api.resource} are left out: see `kubectl get {api.resource}`.")

    def note_if_without_events(self) -> None:
        """Add a note if the cluster's files have no Events.

        Most files have none, so call this only where nothing but an Event could explain the wait.
        """
        if self._served.get(CORE_EVENTS) is False:
            self._note_loss(CORE_EVENTS, "The dump contains no Events")

    async def first_page(self, versions: Sequence[Api], struct: type[T], namespace: str, name: str = "") -> _Page[T]:
        """List a namespace, or one `name`, in the first of `versions` that is served.

        The page is empty if the caller could not list that resource itself.
        """
        allowed = None
        async with self._guarded(versions[0]):
            allowed = await self._allowed(versions, namespace)
        selectors = field_selector("metadata.name", name) if name else {}
        return _Page() if allowed is None else await self.page(allowed, struct, namespace, selectors)

    async def page(self, api: Api, struct: type[T], namespace: str, selectors: Mapping[str, str]) -> _Page[T]:
        """List one page. `first_page` must have checked the caller's right."""
        assert self._lookup is not None
        found = Found(())  # stays empty if the limit is reached, or the request fails
        self._lists += 1
        if self._lists > MAX_LISTS:
            self.note_limit(api)
        else:
            async with self._guarded(api):
                found = await self._lookup.find(api, namespace, selectors)
        page: _Page[T] = _Page(cut_from=None if found.is_complete else api)
        decoder = msgspec.json.Decoder(struct)
        async for raw in self.pause.each(found.objects):
            try:
                decoded = decode_served(decoder, raw)
            except (ValueError, msgspec.DecodeError, RecursionError) as error:
                self._notes.setdefault(api.name, f"Some {api.resource} of namespace {namespace} are invalid: {error}.")
                continue
            for name in _referred_names(decoded):
                page.by_name[name].append(decoded)
        page.is_whole = found.is_complete and api.name not in self._notes
        return page

    async def _allowed(self, versions: Sequence[Api], namespace: str) -> Api | None:
        """Return the first version that is served, or None if there is none or the caller may not list it."""
        for api in versions:
            if api not in self._served:
                self._served[api] = self._lookup is not None and await self._lookup.serves(api)
            if not self._served[api]:
                continue
            if self._may_list is None or await self._may_list(api, namespace):
                return api
            self._note_loss(api, f"You may not list {api.resource} in namespace {namespace}")
            break
        return None

    @asynccontextmanager
    async def _guarded(self, api: Api) -> AsyncIterator[None]:
        """Apply the call's deadline to the block. A timeout or a failure ends the block, and leaves only a note."""
        try:
            async with asyncio.timeout_at(self._deadline):
                yield
        except TimeoutError:
            self._note_loss(api, f"The API server did not list {api.resource} in time")
        except (KubeError, PlacementError) as error:
            # The text of the error is not for callers: it names the server's account and addresses.
            is_forbidden = isinstance(error, RefusedError) and error.code == HTTPStatus.FORBIDDEN
            problem = "The account that Berth uses may not" if is_forbidden else "The API server failed to"
            self._note_loss(api, f"{problem} list {api.resource}")

    def _note_loss(self, api: Api, problem: str) -> None:
        self._notes.setdefault(api.name, f"{problem}, so {LIMITATIONS[api.name]}.")


def _referred_names(decoded: Event | Conditioned) -> set[str]:
    """Return the names under which `_Page.by_name` lists an object."""
    if isinstance(decoded, Event):
        return {decoded.about.name}
    if not isinstance(decoded, KueueWorkload):
        return {decoded.metadata.name}
    return {owner.name for owner in decoded.metadata.owner_references or ()}


def field_selector(path: str, value: str) -> dict[str, str]:
    """Return the parameter that selects by one field. A name in a request or an owner reference can be any text."""
    escaped = _SPECIAL.sub(r"\\\g<0>", value)
    return {"fieldSelector": f"{path}={escaped}"}


class NamespaceReading:
    """Reads the Events and Kueue's Workloads of one namespace, and keeps the first page of each for later questions.

    Its methods must not run concurrently.
    """

    def __init__(self, reading: Reading, namespace: str) -> None:
        self.call = reading
        """What this namespace shares with the others of the call."""
        self.namespace = namespace
        self._events: _Page[Event] | None = None
        self._workloads: _Page[KueueWorkload] | None = None
        self.newest = 0
        """The time of the newest Event of any subject so far. Other Events may come from a Node with a wrong clock."""

    async def events(self, subjects: Sequence[ReportSubject]) -> list[list[Event]]:
        """Return the Events of each subject, oldest first."""
        if self._events is None:
            self._events = await self.call.first_page([CORE_EVENTS], Event, self.namespace)
        pages = [self._events] * len(subjects)
        if self._events.cut_from is not None:  # one page does not have all Events, so ask for each subject
            pages = await asyncio.gather(*map(self._events_named_like, subjects))
        listed = [
            # Times have whole seconds. A name ends with the nanosecond of the first occurrence.
            sorted(
                filter(subject.has, page.by_name.get(subject.name, ())),
                key=lambda event: (event.last_seen, event.metadata.name),
            )
            async for subject, page in self.call.pause.each(zip(subjects, pages, strict=True))
        ]
        self.newest = max([self.newest, *(events[-1].last_seen for events in listed if events)])
        return listed

    def affordable(self, subjects: Sequence[ReportSubject], most: int) -> Sequence[ReportSubject]:
        """Return all subjects if one page had all Events. Otherwise each costs a request, so return at most `most`."""
        if len(subjects) <= most or (self._events is not None and self._events.cut_from is None):
            return subjects
        self.call.note_limit(CORE_EVENTS)
        return subjects[:most]

    async def workloads(self, owners: Sequence[ReportSubject], selector: Mapping[str, str]) -> list[KueueWorkload]:
        """Return the unfinished Workloads of the owners. `selector` finds them in a long queue, and may be empty."""
        if self._workloads is None:
            self._workloads = await self.call.first_page(KUEUE_VERSIONS, KueueWorkload, self.namespace)
        owned = _owned(self._workloads, owners)
        api = self._workloads.cut_from  # None unless there are more Workloads than the first page has
        if api is not None and selector and not owned:
            owned = _owned(await self.call.page(api, KueueWorkload, self.namespace, selector), owners)
        if api is not None and not owned:
            self.call.note_limit(api)
        return owned

    async def _events_named_like(self, subject: ReportSubject) -> _Page[Event]:
        selector = field_selector("involvedObject.name", subject.name)
        page = await self.call.page(CORE_EVENTS, Event, self.namespace, selector)
        if page.cut_from is not None:
            self.call.note_limit(CORE_EVENTS)
        return page


def _owned(page: _Page[KueueWorkload], owners: Sequence[ReportSubject]) -> list[KueueWorkload]:
    """Return the page's unfinished Workloads that belong to one of the owners."""
    owned = []
    for owner in owners:
        for workload in page.by_name.get(owner.name, ()):
            is_owned = any(map(owner.is_named_by, workload.metadata.owner_references or ()))
            if is_owned and not workload.condition("Finished"):
                owned.append(workload)
    return owned
