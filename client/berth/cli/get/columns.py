"""The table columns of `berth get`. This module formats API messages and prints nothing."""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

from berth.amounts import listed, side_by_side
from berth.cli.output.table import Table
from berth.cli.wording import runtime_text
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
    if value not in enum.values():
        return str(value)
    prefix = re.sub(r"(?<=.)(?=[A-Z])", "_", enum.DESCRIPTOR.name).upper()
    name: str = enum.Name(value)
    return name.removeprefix(f"{prefix}_")


def _pending_state_cell(row: "inspection_pb.PendingItem", _now: datetime) -> str:
    from berth.v1 import inspection_service_pb2 as messages  # noqa: PLC0415 - imports protobuf

    return enum_name(messages.PendingState, row.state)


def _wait_cell(row: "inspection_pb.PendingItem", now: datetime) -> str:
    """Format the rest of the backoff, or else the time until the wait ends. Empty if the entry has neither."""
    if row.HasField("not_before"):  # set only during a backoff or a retry delay
        return span(row.backoff_left.seconds)
    if row.HasField("wait_until"):
        return span(max(row.wait_until.seconds - int(now.timestamp()), 0))
    return ""


def _reservation_state_cell(row: "pb.Reservation", _now: datetime) -> str:
    from berth.v1 import resources_pb2 as messages  # noqa: PLC0415 - imports protobuf

    return enum_name(messages.ReservationState, row.state)


def group_state(row: "inspection_pb.GroupSummary") -> str:
    """Format a group's state in CamelCase, as in its conditions: `PartiallyBound`."""
    from berth.v1 import inspection_service_pb2 as messages  # noqa: PLC0415 - imports protobuf

    return enum_name(messages.GroupState, row.state).title().replace("_", "")


def expected_members(row: "inspection_pb.GroupSummary") -> int | None:
    """Count a group's members, with those that it lacks. A composite's row does not say how many that are."""
    existing = row.assigned + row.reserved + row.pending
    if group_state(row) not in ("Degraded", "PartiallyBound"):
        return existing
    if row.kind == "PodGroup":
        return max(existing, row.minimum)
    return existing if existing > row.assigned else None


def assigned_members(row: "inspection_pb.GroupSummary", separator: str) -> str:
    """Format how many of a group's members are assigned: `7/8`, or `7` if the total is not known."""
    expected = expected_members(row)
    return str(row.assigned) if expected is None else f"{row.assigned}{separator}{expected}"


def use(row: "inspection_pb.CandidateSummary | inspection_pb.RuntimeSummary") -> str:
    """Format the use and capacity of every resource: `gpu 3/4, memory 24Gi/64Gi`."""
    kind = getattr(row, "kind", "Run")
    parts = []
    for resource, amounts in sorted(row.resources.items()):
        used, capacity = side_by_side(kind, resource, amounts.used, total(row, resource))
        parts.append(f"{resource} {used}/{capacity}")
    return ", ".join(parts)


def total(row: "inspection_pb.CandidateSummary | inspection_pb.RuntimeSummary", resource: str) -> int:
    """Return the amount beside which a use is shown: a candidate's capacity, or what a pool uses and has free.

    Beside the pool's capacity, the Runs of a draining Pod would seem to take the free slots of the others.
    """
    amounts = row.resources[resource]
    free_in_pool = getattr(row, "free", {})
    return amounts.used + free_in_pool[resource] if resource in free_in_pool else amounts.capacity


def status(row: "inspection_pb.CandidateSummary") -> str:
    """Format why the candidate takes no item, or else a state such as Cordoned or Draining."""
    if state := row.reason or row.restriction or row.state:
        return state
    if row.has_session:
        return "HeldBySession"
    return "Overcommitted" if row.overcommitted else "Available"


def free(row: "inspection_pb.CandidateSummary", resource: str) -> int:
    """Return how much of a resource a new item can get on the candidate."""
    amounts = row.resources.get(resource)
    return 0 if amounts is None or row.closed else max(amounts.capacity - amounts.used, 0)


def _backlog_cell(text_of: Callable[["inspection_pb.RuntimeBacklog"], object]) -> Cell:
    """A caller who may not see the backlog must not read that nothing waits."""
    return lambda row, _: str(text_of(row.backlog)) if row.HasField("backlog") else "?"


def _blocked_count(backlog: "inspection_pb.RuntimeBacklog") -> int:
    return sum(backlog.blocked.values())


def _message_cell(row: Any, _now: datetime) -> str:
    """Return the item's message, or else the reason why its spec is invalid or unsupported."""
    return row.message or str(row.fault)


def _item_cell(row: Any, _now: datetime) -> str:
    return _item_name(row)


def _item_name(row: Any) -> str:
    return f"{row.kind.lower()}/{row.item.name}"


def _state_age_cell(row: "inspection_pb.GroupSummary", _now: datetime) -> str:
    return span(row.state_age.seconds) if row.HasField("state_age") else ""


def _minimum_cell(row: "inspection_pb.GroupSummary", _now: datetime) -> str:
    return str(row.minimum) if row.gang else ""


def position(row: "inspection_pb.PendingItem") -> int:
    """Return the position that every view shows. Twelve Runs that wait for Runtime Pods do not delay a waiting Pod."""
    from berth.v1.inspection_service_pb2 import PENDING_STATE_ACTIVE  # noqa: PLC0415 - imports protobuf

    if row.state == PENDING_STATE_ACTIVE:  # these are tried one after another, whatever their pool
        return row.position
    return row.pool_position


def _position_cell(row: "inspection_pb.PendingItem", _now: datetime) -> str:
    return str(position(row)) if _is_queued(row) else ""


def _attempts_cell(row: "inspection_pb.PendingItem", _now: datetime) -> str:
    return str(row.attempts) if _is_queued(row) else ""


def _pending_message_cell(row: "inspection_pb.PendingItem", _now: datetime) -> str:
    behind = row.behind and f"behind {row.behind}"
    return "; ".join(filter(None, (row.job, behind, row.message)))


def _run_message_cell(row: "inspection_pb.RunSummary", now: datetime) -> str:
    """Begin with the job, because kruntimes names a step's Run by a hash."""
    job = row.job and f"job {row.job} of WorkflowRun/{row.workflow_run}"
    return "; ".join(filter(None, (job, _message_cell(row, now))))


def _is_queued(row: "inspection_pb.PendingItem") -> bool:
    return row.position > 0  # positions start at 1


_AGE: Final = Column("AGE", lambda row, now: age(row.created_at, now), ticks=True)
_UID: Final = Column.of("UID", "key.uid", wide=True)
# The attributes of messages that `Column.of` names are described in proto/berth/v1. `listed` formats amounts, as in
# `gpu=2, memory=16Gi`, and takes the kind of item because only a Pod's cpu is in millicores.
RUNS: Final = (
    Column.of("NAMESPACE", "key.namespace"),
    Column.of("NAME", "key.name"),
    Column.of("RUNTIME", "runtime"),
    Column.of("PHASE", "phase"),
    Column("POD", lambda row, _: row.assigned.name or row.ended_on),
    Column.of("MODE", "mode"),
    _AGE,
    Column.of("ATTEMPT", "attempt", wide=True),
    Column("REQUESTS", lambda row, _: listed(row.requests), wide=True),
    _UID,
    Column("MESSAGE", _run_message_cell),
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
    Column("MESSAGE", _message_cell),
)
GROUPS: Final = (
    Column.of("NAMESPACE", "key.namespace"),
    Column.of("NAME", "key.name"),
    Column.of("KIND", "kind"),
    Column("STATE", lambda row, _: group_state(row)),
    Column("SINCE", _state_age_cell, ticks=True),
    Column("MIN", _minimum_cell),
    Column("ASSIGNED", lambda row, _: assigned_members(row, "/")),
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
    Column("STATUS", lambda row, _: status(row)),
    Column.of("NODE", "node", wide=True),
    Column.of("UID", "candidate.uid", wide=True),
    Column("USE", lambda row, _: use(row)),
)
RUNTIMES: Final = (
    Column.of("NAMESPACE", "namespace"),
    Column.of("NAME", "name"),
    Column("PODS", lambda row, _: runtime_text.pods(row)),
    Column("WAITING", _backlog_cell(attrgetter("waiting"))),
    Column("OLDEST", _backlog_cell(runtime_text.oldest_wait), ticks=True),
    Column("LACKS", _backlog_cell(runtime_text.lacking_count)),
    Column("BLOCKED", _backlog_cell(_blocked_count)),
    Column("USE", lambda row, _: use(row)),
    Column("STATES", lambda row, _: runtime_text.counts(row.pod_states)),
)
NODES: Final = (
    Column.of("NAME", "candidate.name"),
    Column("STATUS", lambda row, _: status(row)),
    Column.of("UID", "candidate.uid", wide=True),
    Column("USE", lambda row, _: use(row)),
    Column("TAINTS", lambda row, _: ", ".join(row.taints)),
)
RESERVATIONS: Final = (
    Column.of("NAMESPACE", "item.namespace"),
    Column("ITEM", _item_cell),
    Column.of("CANDIDATE", "candidate.name"),
    Column("STATE", _reservation_state_cell),
    # A server times reservations by its running clock, even when `--as-of` has fixed `now`. If `now` were a day ago,
    # a hold of 30 seconds would seem to have a day left.
    Column("AGE", lambda row, _: age(row.created_at, datetime.now(UTC)), ticks=True),
    Column("LEFT", lambda row, _: left(row.held_until, datetime.now(UTC)), ticks=True),
    Column.of("OWNER", "owner"),
    Column("REQUESTS", lambda row, _: listed(row.requests, row.kind), wide=True),
    Column.of("ID", "id"),
)
PENDING: Final = (
    Column.of("NAMESPACE", "item.namespace"),
    Column("ITEM", _item_cell),
    Column("STATE", _pending_state_cell),
    Column("POSITION", _position_cell, ticks=True),
    Column("ATTEMPTS", _attempts_cell),
    Column("WAIT", _wait_cell, ticks=True),
    Column.of("REASON", "wait_reason"),
    Column("PRIORITY", lambda row, _: str(row.priority)),
    Column.of("SHARE", "share", wide=True),
    Column.of("UID", "item.uid", wide=True),
    Column("MESSAGE", _pending_message_cell),
)


def table_of(columns: Sequence[Column], rows: Sequence[Any], now: datetime, *, wide: bool, namespaces: bool) -> Table:
    """Build a table of `rows`. `wide` adds the wide columns, and `namespaces` adds the NAMESPACE column."""
    shown = [column for column in columns if wide or not column.wide]
    if not namespaces:
        shown = [column for column in shown if column.head != "NAMESPACE"]
    return Table([column.head for column in shown], [[column.cell(row, now) for column in shown] for row in rows])


def _name_formatter(kind: str, path: str) -> Callable[[Any], str]:
    attribute = attrgetter(path)
    return lambda row: f"{kind}/{attribute(row)}"


NAMES: Final[Mapping[str, Callable[[Any], str]]] = {
    "runs": _name_formatter("run", "key.name"),
    "pods": _name_formatter("pod", "key.name"),
    "groups": lambda row: f"{row.kind.lower()}/{row.key.name}",
    "candidates": _name_formatter("candidate", "candidate.name"),
    "runtimes": _name_formatter("runtime", "name"),
    "nodes": _name_formatter("node", "candidate.name"),
    "reservations": _name_formatter("reservation", "id"),
    "pending": _item_name,
}
"""For each list, the function that formats a row for `-o name`."""
