"""Finds the Events and Kueue's Workloads of particular objects in one namespace, with few requests.

One list of the namespace usually answers every question about it, so its first page is kept. Only if that list has
several pages is each object looked up, as `kubectl describe` does.

A `ReportSubject` is an object whose Events belong in the answer. A page's `truncated_api` is None if no further page
follows, and otherwise the resource that was listed.
"""

import asyncio
from collections.abc import Mapping, Sequence

from berth_server.inspection.reports.reading import ListedPage, Reading, field_selector
from berth_server.inspection.reports.subjects import ReportSubject
from berth_server.objects.reports import CORE_EVENTS, KUEUE_VERSIONS, Event, KueueWorkload


class NamespaceReading:
    """Reads from one namespace for one call. Its methods must not run concurrently."""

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
