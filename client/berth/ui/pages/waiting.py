"""The waiting page: everything that is Pending or not ready, grouped by cause.

A cause is a set of items that wait for the same reason, such as all Pods for which no Node has `disktype=ssd`. The
causes come from ExplainPending, as those of `berth why -A` do. The page adds the age and the queue position of each
item.
"""

from dataclasses import dataclass
from typing import Final, NamedTuple
from zlib import crc32

from berth import listing
from berth.cli import columns, pending_text
from berth.cli.failures import skip_if_unavailable
from berth.ui.outline import Block, outline
from berth.ui.pages.page import Page, Query, first
from berth.ui.source import Reading, Source
from berth.v1 import inspection_service_pb2 as pb

_FEW = 5
_MANY = 1000
"""The number of items of a cause in the overview, and on the page of that cause."""
_MAX_QUEUE: Final = 5000


@dataclass(frozen=True, slots=True)
class Row:
    """One waiting item. `entry` is the queue entry of the item or of the item's group, or None if unknown."""

    namespace: str
    name: str
    age: str
    entry: pb.PendingItem | None

    @property
    def state(self) -> str:
        """The state of the queue entry."""
        return columns.enum_name(pb.PendingState, self.entry.state).replace("_", " ").lower() if self.entry else ""


@dataclass(frozen=True, slots=True)
class Cause:
    """A cause with its oldest items. `key` identifies the cause in links, and `section` is the heading above it."""

    key: str
    cause: pb.PendingCause
    advice: list[Block]
    rows: list[Row]
    section: str


class Waiting(NamedTuple):
    """The server's answer, its causes as the page shows them, and what could not be read."""

    answer: pb.ExplainPendingResponse
    causes: list[Cause]
    notes: list[str]


async def show(source: Source, query: Query) -> Page:
    """Show all causes, or one (`cause`), for a `namespace` and a label `selector`."""
    reading = await read(source, query["namespace"], query.get("selector", ""), query.get("cause", ""))
    answer = reading.value.answer
    # `stalled` has the workloads that lack Pods, and Pods that await a resize. The page of one cause omits them.
    stalled = [] if query.get("cause") else outline(pending_text.stalled(answer, namespaces=not query["namespace"]))
    values = reading.value._asdict() | {"total": pending_text.total(answer), "stalled": stalled}
    return Page("waiting.html", "Waiting", values, reading)


async def read(source: Source, namespace: str, selector: str = "", cause: str = "") -> Reading[Waiting]:
    """Return what waits, through the source's cache."""
    return await source.read(("waiting", namespace, selector, cause), lambda: _read(source, namespace, selector, cause))


async def _read(source: Source, namespace: str, selector: str, only: str) -> Waiting:
    """Read the causes with their items. `only` is the key of the single cause to show, or empty for all causes."""
    client = source.client
    answer = await client.explain_pending(
        namespace=namespace, label_selector=selector, max_names=_MANY if only else _FEW
    )
    # The causes of items that do not fit come first. Within each section Pods come first, as in `berth why -A`.
    pending = sorted(answer.causes, key=lambda cause: (not cause.unschedulable, cause.kind != "Pod"))
    all_causes = (*pending, *answer.unready_causes, *answer.restarted_causes)
    causes = [cause for cause in all_causes if only in ("", _key(cause))]
    notes = list(answer.notes)
    ages = await _ages(source, namespace, causes)
    queue: dict[str, pb.PendingItem] = {}
    # A direct read of Kubernetes has no server, and so no real queue.
    has_queue = source.session.kubernetes is None
    if has_queue:
        with skip_if_unavailable(notes, "queue positions"):
            queue = {row.item.uid: row for row in await first(listing.pending(client, namespace=namespace), _MAX_QUEUE)}
    if len(queue) == _MAX_QUEUE:
        notes.append(
            f"Positions are shown for the first {_MAX_QUEUE} entries of the queue. An item's page has its own."
        )
    shown = []
    for cause in causes:
        # The members of a group share one queue entry.
        is_shared = has_queue and "MemberOfGroup" in cause.reasons and cause.example.HasField("queue")
        shared = cause.example.queue.item if is_shared else None
        items = [Row(key.namespace, key.name, ages.get(key.uid, ""), queue.get(key.uid, shared)) for key in cause.items]
        section = _section(cause, answer)
        shown.append(Cause(_key(cause), cause, outline(pending_text.advice(cause, preemption=())), items, section))
    return Waiting(answer, shown, notes)


def _section(cause: pb.PendingCause, answer: pb.ExplainPendingResponse) -> str:
    if cause in answer.unready_causes:
        return "Not ready"
    if cause in answer.restarted_causes:
        return "Restarted in the last hour"
    return "Does not fit" if cause.unschedulable else "Waits for another reason"


async def _ages(source: Source, namespace: str, causes: list[pb.PendingCause]) -> dict[str, str]:
    """Return the age of each item that the causes name, by UID."""
    ages = {}
    now = await source.now()
    for kind, list_rows in (("Pod", listing.pods), ("Run", listing.runs)):
        of_kind = [cause for cause in causes if cause.kind == kind]
        if names := sorted({key.name for cause in of_kind for key in cause.items})[:_MANY]:
            async for row in list_rows(source.client, namespace=namespace, names=names):
                ages[row.key.uid] = columns.age(row.created_at, now)
    return ages


def _key(cause: pb.PendingCause) -> str:
    """Return an id for links to a cause. The id ignores the items, so a link stays valid as they come and go."""
    pool = cause.example.plan.pool
    where = (pool.namespace, pool.runtime) if cause.unschedulable else ()
    return f"{crc32(repr((cause.kind, cause.summary, *cause.reasons, *where)).encode()):08x}"
