"""The table columns of `berth get`. This module formats API messages and prints nothing."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

from berth.amounts import listed, rounded
from berth.cli.table import Table
from berth.durations import span

if TYPE_CHECKING:
    from google.protobuf.timestamp_pb2 import Timestamp

    from berth.v1 import inspection_service_pb2 as inspection_pb
    from berth.v1 import resources_pb2 as pb

Cell = Callable[[Any, datetime], str]


@dataclass(frozen=True, slots=True)
class Column:
    """One column of a table.

    Attributes:
        head: The header text.
        cell: Returns the text of a cell, given the row and the current time.
        wide: The column is shown only with -o wide.
        ticks: The value changes by itself, like an age, so a watch ignores it.
    """

    head: str
    cell: Cell
    wide: bool = False
    ticks: bool = False

    @classmethod
    def of(cls, head: str, path: str, *, wide: bool = False) -> "Column":
        """Return a column that shows an attribute of the row, such as `key.name`."""
        attribute = attrgetter(path)
        return cls(head, lambda row, _: str(attribute(row)), wide=wide)


def age(stamp: "Timestamp", now: datetime) -> str:
    """Format the time since `stamp`, or return an empty string if it is unset."""
    return span((now - stamp.ToDatetime(UTC)).total_seconds()) if stamp.seconds else ""


def left(stamp: "Timestamp", now: datetime) -> str:
    """Format the time until `stamp`, or return an empty string if it is unset."""
    return span((stamp.ToDatetime(UTC) - now).total_seconds()) if stamp.seconds else ""


def enum_name(enum: Any, value: int) -> str:
    """Return the name of an enum value without its type prefix, or the number if the value is unknown.

    For example, PENDING_STATE_BACKOFF of the enum PendingState becomes `BACKOFF`.
    """
    prefix = "".join(f"_{char}" if char.isupper() else char for char in enum.DESCRIPTOR.name).strip("_").upper()
    return enum.Name(value).removeprefix(f"{prefix}_") if value in enum.values() else str(value)


def _state(row: "inspection_pb.PendingItem", _now: datetime) -> str:
    from berth.v1 import inspection_service_pb2 as messages  # noqa: PLC0415 - imports protobuf

    return enum_name(messages.PendingState, row.state)


def _wait(row: "inspection_pb.PendingItem", now: datetime) -> str:
    """Format the rest of the backoff, or else the time until the wait ends. Empty if the entry has neither."""
    if row.HasField("not_before"):  # set only during a backoff or a retry delay
        return span(row.backoff_left.seconds)
    if row.HasField("wait_until"):
        return span(max(row.wait_until.seconds - int(now.timestamp()), 0))
    return ""


def _reservation_state(row: "pb.Reservation", _now: datetime) -> str:
    from berth.v1 import resources_pb2 as messages  # noqa: PLC0415 - imports protobuf

    return enum_name(messages.ReservationState, row.state)


def group_state(row: "inspection_pb.GroupSummary") -> str:
    """Format a group's state in CamelCase, as in its conditions: `PartiallyBound`."""
    from berth.v1 import inspection_service_pb2 as messages  # noqa: PLC0415 - imports protobuf

    return enum_name(messages.GroupState, row.state).title().replace("_", "")


def use(row: "inspection_pb.CandidateSummary") -> str:
    """Format the use and capacity of every resource: `gpu 3/4, memory 24Gi/64Gi`."""
    return ", ".join(
        f"{name} {rounded(row.kind, name, use_of.used)}/{rounded(row.kind, name, use_of.capacity)}"
        for name, use_of in sorted(row.resources.items())
    )


def _available(row: "inspection_pb.CandidateSummary", _now: datetime) -> str:
    """Format why the candidate takes no item, or else a state that Pods must tolerate, such as Cordoned."""
    return row.reason or row.restriction or ("Overcommitted" if row.overcommitted else "Available")


def _message(row: Any, _now: datetime) -> str:
    """Return the item's message, or else the reason why its spec is invalid or unsupported."""
    return row.message or str(row.fault)


def _item(row: Any, _now: datetime) -> str:
    return _item_name(row)


def _item_name(row: Any) -> str:
    return f"{row.kind.lower()}/{row.item.name}"


def _since(row: "inspection_pb.GroupSummary", _now: datetime) -> str:
    return span(row.state_age.seconds) if row.HasField("state_age") else ""


def _minimum(row: "inspection_pb.GroupSummary", _now: datetime) -> str:
    return str(row.minimum) if row.gang else ""


def _position(row: "inspection_pb.PendingItem", _now: datetime) -> str:
    return str(row.position or "")  # positions start at 1, so 0 means that the item is not in the queue


def _attempts(row: "inspection_pb.PendingItem", _now: datetime) -> str:
    is_queued = row.position > 0
    return str(row.attempts) if is_queued else ""


_AGE: Final = Column("AGE", lambda row, now: age(row.created_at, now), ticks=True)
_UID: Final = Column.of("UID", "key.uid", wide=True)
# The attributes of messages that `Column.of` names are described in proto/berth/v1. `listed` formats amounts, as in
# `gpu=2, memory=16Gi`, and takes the kind of item because only a Pod's cpu is in millicores.
RUNS: Final = (
    Column.of("NAMESPACE", "key.namespace"),
    Column.of("NAME", "key.name"),
    Column.of("RUNTIME", "runtime"),
    Column.of("PHASE", "phase"),
    Column.of("POD", "assigned.name"),
    _AGE,
    Column.of("ATTEMPT", "attempt", wide=True),
    Column("REQUESTS", lambda row, _: listed(row.requests), wide=True),
    _UID,
    Column("MESSAGE", _message),
)
PODS: Final = (
    Column.of("NAMESPACE", "key.namespace"),
    Column.of("NAME", "key.name"),
    Column.of("PHASE", "phase"),
    Column.of("NODE", "assigned.name"),
    _AGE,
    Column.of("PRIORITY", "priority", wide=True),
    Column("REQUESTS", lambda row, _: listed(row.requests, "Pod"), wide=True),
    _UID,
    Column("MESSAGE", _message),
)
GROUPS: Final = (
    Column.of("NAMESPACE", "key.namespace"),
    Column.of("NAME", "key.name"),
    Column.of("KIND", "kind"),
    Column("STATE", lambda row, _: group_state(row)),
    Column("SINCE", _since, ticks=True),
    Column("MIN", _minimum),
    Column("ASSIGNED", lambda row, _: f"{row.assigned}/{row.assigned + row.reserved + row.pending}"),
    Column.of("PARENT", "parent"),
    _AGE,
    Column.of("TOPOLOGY", "topology_key", wide=True),
    Column.of("PRIORITY", "priority", wide=True),
    _UID,
    Column.of("MESSAGE", "message", wide=True),
)
CANDIDATES: Final = (
    Column.of("NAMESPACE", "namespace"),
    Column.of("NAME", "candidate.name"),
    Column.of("RUNTIME", "runtime"),
    Column("STATUS", _available),
    Column.of("NODE", "node", wide=True),
    Column.of("UID", "candidate.uid", wide=True),
    Column("USE", lambda row, _: use(row)),
)
NODES: Final = (
    Column.of("NAME", "candidate.name"),
    Column("STATUS", _available),
    Column.of("UID", "candidate.uid", wide=True),
    Column("USE", lambda row, _: use(row)),
    Column("TAINTS", lambda row, _: ", ".join(row.taints)),
)
RESERVATIONS: Final = (
    Column.of("NAMESPACE", "item.namespace"),
    Column("ITEM", _item),
    Column.of("CANDIDATE", "candidate.name"),
    Column("STATE", _reservation_state),
    Column("AGE", lambda row, _: age(row.created_at, datetime.now(UTC)), ticks=True),
    Column("LEFT", lambda row, _: left(row.held_until, datetime.now(UTC)), ticks=True),
    Column.of("OWNER", "owner"),
    Column("REQUESTS", lambda row, _: listed(row.requests, row.kind), wide=True),
    Column.of("ID", "id"),
)
PENDING: Final = (
    Column.of("NAMESPACE", "item.namespace"),
    Column("ITEM", _item),
    Column("STATE", _state),
    Column("POSITION", _position, ticks=True),
    Column("ATTEMPTS", _attempts),
    Column("WAIT", _wait, ticks=True),
    Column.of("REASON", "wait_reason"),
    Column.of("UID", "item.uid", wide=True),
    Column.of("MESSAGE", "message"),
)


def table_of(columns: Sequence[Column], rows: Sequence[Any], now: datetime, *, wide: bool, namespaces: bool) -> Table:
    """Build a table of `rows`. `wide` adds the wide columns, and `namespaces` adds the NAMESPACE column."""
    shown = [column for column in columns if wide or not column.wide]
    if not namespaces:
        shown = [column for column in shown if column.head != "NAMESPACE"]
    return Table([column.head for column in shown], [[column.cell(row, now) for column in shown] for row in rows])


def _name_of(kind: str, path: str) -> Callable[[Any], str]:
    attribute = attrgetter(path)
    return lambda row: f"{kind}/{attribute(row)}"


NAMES: Final[Mapping[str, Callable[[Any], str]]] = {
    "runs": _name_of("run", "key.name"),
    "pods": _name_of("pod", "key.name"),
    "groups": lambda row: f"{row.kind.lower()}/{row.key.name}",
    "candidates": _name_of("candidate", "candidate.name"),
    "nodes": _name_of("node", "candidate.name"),
    "reservations": _name_of("reservation", "id"),
    "pending": _item_name,
}
"""For each list, the function that formats a row for `-o name`."""
