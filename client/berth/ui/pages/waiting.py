"""The waiting page: everything that is Pending or not ready, grouped by cause.

A cause is a set of items that wait for the same reason, such as all Pods for which no Node has `disktype=ssd`. The
causes come from ExplainPending, as those of `berth why -A` do. The page adds the age and the queue position of each
item.
"""

from dataclasses import dataclass
from typing import Final, NamedTuple
from zlib import crc32

from berth import listing
from berth.cli.failures import skip_if_unavailable
from berth.cli.get import columns
from berth.cli.why import pending_text
from berth.cli.why.explanation import preview_for_cause
from berth.cli.why.explanation_parts import preview_lines
from berth.ui.outline import Block, outline
from berth.ui.pages.page import Page, Query, first
from berth.ui.source import Reading, Source
from berth.v1 import inspection_service_pb2 as pb
from berth.v1.resources_pb2 import VERDICT_CODE_PLACED

_ITEMS_IN_OVERVIEW: Final = 5
"""How many items of each cause the overview shows."""
_MAX_ITEMS: Final = 1000
"""How many items the page of a single cause shows."""
_MAX_QUEUE: Final = 5000


@dataclass(frozen=True, slots=True)
class Row:
    """One waiting item. `entry` is the queue entry of the item or of the item's group, or None if unknown."""

    namespace: str
    name: str
    age: str
    entry: pb.PendingItem | None

    @property
    def position(self) -> int:
        """The position in the queue, or 0 if it is unknown."""
        return 0 if self.entry is None else columns.position(self.entry)

    @property
    def state(self) -> str:
        """The state of the queue entry."""
        if self.entry is None:
            return ""
        return columns.enum_name(pb.PendingState, self.entry.state).replace("_", " ").lower()


@dataclass(frozen=True, slots=True)
class Cause:
    """A cause with its oldest items. `key` identifies the cause in links, and `section` is the heading above it."""

    key: str
    cause: pb.PendingCause
    advice: list[Block]
    """The facts and remedies that `berth why` prints for the cause, as nested lines of text."""
    rows: list[Row]
    section: str

    @property
    def style(self) -> str:
        """The CSS class of the badge, as on the pages of the items."""
        if self.cause.unschedulable:
            return "bad"
        return "warn" if self.cause.example.verdict.code == VERDICT_CODE_PLACED else "idle"


class Waiting(NamedTuple):
    """The server's answer, its causes as the page shows them, and what could not be read."""

    answer: pb.ExplainPendingResponse
    causes: list[Cause]
    notes: list[str]


async def show(source: Source, query: Query) -> Page:
    """Show all causes, or one (`cause`), for a `namespace` and a label `selector`."""
    reading = await read(source, query["namespace"], query.get("selector", ""), query.get("cause", ""))
    waiting = reading.value

    # These are the workloads that lack Pods, and Pods that await a resize. The page of one cause omits them.
    stalled: list[Block] = []
    if not query.get("cause"):
        shows_all_namespaces = not query["namespace"]
        stalled = outline(pending_text.stalled(waiting.answer, namespaces=shows_all_namespaces))

    values = {
        "answer": waiting.answer,
        "causes": waiting.causes,
        "notes": waiting.notes,
        "total": pending_text.total(waiting.answer),
        "stalled": stalled,
    }
    return Page("waiting.html", "Waiting", values, reading)


async def read(source: Source, namespace: str, selector: str = "", cause: str = "") -> Reading[Waiting]:
    """Return what waits, through the source's cache. `cause` is the key of a single cause, or empty for all causes."""
    cache_key = ("waiting", namespace, selector, cause)
    return await source.read(cache_key, lambda: _read_from_server(source, namespace, selector, cause))


async def _read_from_server(source: Source, namespace: str, selector: str, cause_key: str) -> Waiting:
    max_names = _MAX_ITEMS if cause_key else _ITEMS_IN_OVERVIEW
    answer = await source.client.explain_pending(namespace=namespace, label_selector=selector, max_names=max_names)
    causes = _causes_in_page_order(answer)
    if cause_key:
        causes = [cause for cause in causes if _key_of(cause) == cause_key]

    notes = list(answer.notes)
    ages = await _read_ages(source, namespace, causes)
    queue = await _read_queue(source, namespace, notes)

    shown_causes = []
    for cause in causes:
        preview = None
        with skip_if_unavailable(notes, "previews of preemption"):
            preview = await preview_for_cause(source.client, source.session, cause, profile="")
        advice = outline(pending_text.advice(cause, preview_lines(preview)))
        rows = _rows_of(cause, ages, queue)
        shown_causes.append(Cause(_key_of(cause), cause, advice, rows, _section_of(cause, answer)))
    distinct_notes = list(dict.fromkeys(notes))
    return Waiting(answer, shown_causes, distinct_notes)


def _causes_in_page_order(answer: pb.ExplainPendingResponse) -> list[pb.PendingCause]:
    # The causes of items that do not fit come first. Within each section Pods come first, as in `berth why -A`.
    pending_causes = sorted(answer.causes, key=lambda cause: (not cause.unschedulable, cause.kind != "Pod"))
    return [*pending_causes, *answer.unready_causes, *answer.restarted_causes]


async def _read_ages(source: Source, namespace: str, causes: list[pb.PendingCause]) -> dict[str, str]:
    """Return the age of each item that the causes name, by UID."""
    ages = {}
    now = await source.now()
    for kind, list_items in (("Pod", listing.pods), ("Run", listing.runs)):
        names = _item_names(causes, kind)
        if not names:
            continue
        async for item in list_items(source.client, namespace=namespace, names=names):
            ages[item.key.uid] = columns.age(item.created_at, now)
    return ages


def _item_names(causes: list[pb.PendingCause], kind: str) -> list[str]:
    names: set[str] = set()
    for cause in causes:
        if cause.kind == kind:
            names.update(item.name for item in cause.items)
    return sorted(names)[:_MAX_ITEMS]


async def _read_queue(source: Source, namespace: str, notes: list[str]) -> dict[str, pb.PendingItem] | None:
    """Return the queue's entries by UID, or None if there is no queue. Add to `notes` what could not be read."""
    if source.session.kubernetes is not None:  # a direct read of Kubernetes has no server, and so no real queue
        return None

    entries: list[pb.PendingItem] = []
    with skip_if_unavailable(notes, "queue positions"):
        entries = await first(listing.pending(source.client, namespace=namespace), _MAX_QUEUE)
    queue = {entry.item.uid: entry for entry in entries}
    if len(queue) == _MAX_QUEUE:
        notes.append(
            f"Positions are shown for the first {_MAX_QUEUE} entries of the queue. An item's page has its own."
        )
    return queue


def _rows_of(cause: pb.PendingCause, ages: dict[str, str], queue: dict[str, pb.PendingItem] | None) -> list[Row]:
    group_entry = _queue_entry_of_group(cause)
    rows = []
    for item in cause.items:
        entry = None if queue is None else queue.get(item.uid, group_entry)
        rows.append(Row(item.namespace, item.name, ages.get(item.uid, ""), entry))
    return rows


def _queue_entry_of_group(cause: pb.PendingCause) -> pb.PendingItem | None:
    """Return the entry that the cause's items share, if they are members of a group. A group is queued as a whole."""
    if "MemberOfGroup" in cause.reasons and cause.example.HasField("queue"):
        return cause.example.queue.item
    return None


def _section_of(cause: pb.PendingCause, answer: pb.ExplainPendingResponse) -> str:
    if cause in answer.unready_causes:
        return "Not ready"
    if cause in answer.restarted_causes:
        return "Restarted in the last hour"
    return "Does not fit" if cause.unschedulable else "Waits for another reason"


def _key_of(cause: pb.PendingCause) -> str:
    """Return an id for links to a cause. The id ignores the items, so a link stays valid as they come and go."""
    identity = [cause.kind, cause.summary, *cause.reasons]
    if cause.unschedulable:
        pool = cause.example.plan.pool
        identity += [pool.namespace, pool.runtime]
        group = cause.example.plan.unschedulable.group
        if group:
            identity += [cause.items[0].namespace, group]
    checksum = crc32(repr(tuple(identity)).encode())
    return f"{checksum:08x}"
