"""Lists objects on the API server for one call, within the call's limits and the rights of its caller.

Users ask why a Pod waits during outages too. So a list that fails, times out or is forbidden never fails the call. It
gives an empty page, and a note for the answer, such as "The API server did not list events in time, so ...".

One `Reading` serves the whole call, and collects the notes, at most one for each resource. To read:

1. `first_page` finds a version of the resource that is served, checks the caller's right to list it, and lists.
2. If that page is truncated, `page` can list again with a selector. It does not check the right again.
3. At the end, the caller adds `notes` to its answer.

So an empty page does not show that nothing exists. Only `ListedPage.is_whole` does.
"""

import asyncio
import re
from collections import defaultdict
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from http import HTTPStatus
from typing import Final, Generic, TypeVar

import msgspec

from berth.commands import command
from berth_server.api.errors import PlacementError
from berth_server.api.explanation import MayList
from berth_server.api.ports import Found, KubeError, Lookup, RefusedError
from berth_server.inspection.reports.subjects import ReportSubject
from berth_server.objects.followed import Api
from berth_server.objects.frozen import Mutable
from berth_server.objects.json_repair import decode_served
from berth_server.objects.reports import CORE_EVENTS, KUEUE_VERSIONS, LIMITATIONS, Conditioned, Event, KueueWorkload
from berth_server.objects.steps import ShortSteps

MAX_LISTS: Final = 100
"""The most pages that one call requests from the API server."""
_ESCAPED_IN_SELECTOR: Final = re.compile(r"[\\,=]")
"""The characters that a field selector must escape."""
T = TypeVar("T", bound=Event | Conditioned)


class ListedPage(Mutable, Generic[T]):
    """The result of one list request."""

    by_name: dict[str, list[T]] = msgspec.field(default_factory=lambda: defaultdict(list))
    """An Event is under the name of its object, a Kueue Workload under those of its owners, others under their own."""
    truncated_api: Api | None = None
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
        self._list_count = 0
        self._notes: dict[str, str] = {}
        """The first problem with each resource, as a sentence for the answer."""
        self._served: dict[Api, bool] = {}
        """Whether the API server serves each resource that was asked for."""
        self.pause = pause
        """Lets other tasks run during the long loops of this call."""

    @property
    def notes(self) -> list[str]:
        """A sentence for each resource that was not read in full."""
        return sorted(self._notes.values())

    def note_limit(self, api: Api) -> None:
        """Record that a limit has left something out."""
        get_all = command("kubectl get {}", api.resource)
        self._notes.setdefault(api.name, f"Some {api.resource} are left out: see `{get_all}`.")

    def note_if_without_events(self) -> None:
        """Add a note if the cluster's files have no Events.

        Most files have none, so call this only where nothing but an Event could explain the wait.
        """
        if self._served.get(CORE_EVENTS) is False:
            self._note_loss(CORE_EVENTS, "The dump contains no Events")

    async def first_page(
        self, versions: Sequence[Api], struct: type[T], namespace: str, name: str = ""
    ) -> ListedPage[T]:
        """List a namespace, or one `name`, in the first of `versions` that is served.

        The page is empty if the caller could not list that resource itself.
        """
        allowed = None  # stays None if the check fails
        async with self._tolerating_failure(versions[0]):
            allowed = await self._allowed_version(versions, namespace)
        if allowed is None:
            return ListedPage()
        selectors = field_selector("metadata.name", name) if name else {}
        return await self.page(allowed, struct, namespace, selectors)

    async def page(self, api: Api, struct: type[T], namespace: str, selectors: Mapping[str, str]) -> ListedPage[T]:
        """List one page, and decode its objects as `struct`. `first_page` must have checked the caller's right."""
        found = await self._request_list(api, namespace, selectors)
        page: ListedPage[T] = ListedPage(truncated_api=None if found.is_complete else api)

        decoder = msgspec.json.Decoder(struct)
        async for raw in self.pause.each(found.objects):
            try:
                decoded = decode_served(decoder, raw)
            except (ValueError, msgspec.DecodeError, RecursionError) as error:
                self._notes.setdefault(api.name, f"Some {api.resource} of namespace {namespace} are invalid: {error}.")
                continue
            for name in _names_to_index_by(decoded):
                page.by_name[name].append(decoded)

        has_had_problem = api.name in self._notes
        page.is_whole = found.is_complete and not has_had_problem
        return page

    async def _request_list(self, api: Api, namespace: str, selectors: Mapping[str, str]) -> Found:
        """Send one list request. Past the limit, or if the request fails, leave a note and return no objects."""
        assert self._lookup is not None
        self._list_count += 1
        if self._list_count > MAX_LISTS:
            self.note_limit(api)
            return Found(())
        async with self._tolerating_failure(api):
            return await self._lookup.find(api, namespace, selectors)
        return Found(())  # the request has failed

    async def _allowed_version(self, versions: Sequence[Api], namespace: str) -> Api | None:
        """Return the first version that is served, or None if there is none or the caller may not list it."""
        for api in versions:
            if not await self._is_served(api):
                continue
            if self._may_list is None or await self._may_list(api, namespace):
                return api
            self._note_loss(api, f"You may not list {api.resource} in namespace {namespace}")
            return None
        return None

    async def _is_served(self, api: Api) -> bool:
        if api not in self._served:
            self._served[api] = self._lookup is not None and await self._lookup.serves(api)
        return self._served[api]

    @asynccontextmanager
    async def _tolerating_failure(self, api: Api) -> AsyncIterator[None]:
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


def _names_to_index_by(decoded: Event | Conditioned) -> set[str]:
    """Return the names under which `ListedPage.by_name` lists an object."""
    if isinstance(decoded, Event):
        return {decoded.about.name}
    if isinstance(decoded, KueueWorkload):
        return {owner.name for owner in decoded.metadata.owner_references or ()}
    return {decoded.metadata.name}


def field_selector(path: str, value: str) -> dict[str, str]:
    """Return the parameter that selects by one field. A name in a request or an owner reference can be any text."""
    escaped = _ESCAPED_IN_SELECTOR.sub(r"\\\g<0>", value)
    return {"fieldSelector": f"{path}={escaped}"}


class NamespaceReading:
    """Finds the Events and Kueue's Workloads of particular objects in one namespace, with few requests.

    One list of the namespace usually answers every question about it, so its first page is kept. Only if that list has
    several pages is each object looked up, as `kubectl describe` does.

    A `ReportSubject` is an object whose Events belong in the answer. A page's `truncated_api` is None if no further
    page follows, and otherwise the resource that was listed.

    It serves one call. Its methods must not run concurrently.
    """

    def __init__(self, reading: Reading, namespace: str) -> None:
        self.shared = reading
        """The limits and notes that this namespace shares with the others of the call."""
        self.namespace = namespace
        self.newest_event_time = 0
        """The latest time among the subjects' Events so far. Other Events may come from a Node with a wrong clock."""
        self._first_event_page: ListedPage[Event] | None = None
        self._first_workload_page: ListedPage[KueueWorkload] | None = None

    async def read_events(self, subjects: Sequence[ReportSubject]) -> list[list[Event]]:
        """Return the Events of each subject, oldest first, and advance `newest_event_time` to the newest of them."""
        pages = await self._event_page_of_each(subjects)
        events_of_each = []
        async for subject, page in self.shared.pause.each(zip(subjects, pages, strict=True)):
            events = _events_about(subject, page)
            if events:
                self.newest_event_time = max(self.newest_event_time, events[-1].last_seen)
            events_of_each.append(events)
        return events_of_each

    async def _event_page_of_each(self, subjects: Sequence[ReportSubject]) -> list[ListedPage[Event]]:
        if self._first_event_page is None:
            self._first_event_page = await self.shared.first_page([CORE_EVENTS], Event, self.namespace)
        if self._first_event_page.truncated_api is None:
            return [self._first_event_page] * len(subjects)
        return await asyncio.gather(*(self._list_events_by_name(subject.name) for subject in subjects))

    async def _list_events_by_name(self, name: str) -> ListedPage[Event]:
        selector = field_selector("involvedObject.name", name)
        page = await self.shared.page(CORE_EVENTS, Event, self.namespace, selector)
        if page.truncated_api is not None:
            self.shared.note_limit(CORE_EVENTS)
        return page

    def limit_subjects(self, subjects: Sequence[ReportSubject], most: int) -> Sequence[ReportSubject]:
        """Return those of the subjects whose Events are worth their requests, and leave a note if any is left out.

        If an earlier `read_events` has found all Events of the namespace on one page, further subjects cost nothing.
        Otherwise each costs a request, and only the first `most` are returned.
        """
        has_all_events = self._first_event_page is not None and self._first_event_page.truncated_api is None
        if has_all_events or len(subjects) <= most:
            return subjects
        self.shared.note_limit(CORE_EVENTS)
        return subjects[:most]

    async def read_workloads(self, owners: Sequence[ReportSubject], selector: Mapping[str, str]) -> list[KueueWorkload]:
        """Return the unfinished Workloads of the owners. `selector` finds them in a long queue, and may be empty."""
        if self._first_workload_page is None:
            self._first_workload_page = await self.shared.first_page(KUEUE_VERSIONS, KueueWorkload, self.namespace)
        workloads = _unfinished_workloads_of(owners, self._first_workload_page)
        truncated_api = self._first_workload_page.truncated_api
        if workloads or truncated_api is None:
            return workloads

        # They may be on a later page.
        if selector:
            selected_page = await self.shared.page(truncated_api, KueueWorkload, self.namespace, selector)
            workloads = _unfinished_workloads_of(owners, selected_page)
        if not workloads:
            self.shared.note_limit(truncated_api)
        return workloads


def _events_about(subject: ReportSubject, page: ListedPage[Event]) -> list[Event]:
    """Return the page's Events about one subject, oldest first."""
    events = [event for event in page.by_name.get(subject.name, ()) if subject.is_subject_of(event)]
    # Times have whole seconds. The name breaks a tie, because it ends with the nanosecond of the first occurrence.
    return sorted(events, key=lambda event: (event.last_seen, event.metadata.name))


def _unfinished_workloads_of(owners: Sequence[ReportSubject], page: ListedPage[KueueWorkload]) -> list[KueueWorkload]:
    workloads = []
    for owner in owners:
        for workload in page.by_name.get(owner.name, ()):
            references = workload.metadata.owner_references or ()
            is_owned = any(owner.is_named_by(reference) for reference in references)
            if is_owned and not workload.condition("Finished"):
                workloads.append(workload)
    return workloads
