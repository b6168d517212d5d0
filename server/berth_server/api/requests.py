"""What can be asked, as plain values: the requests of the gRPC API without protobuf. Checked where they are decoded."""

from dataclasses import dataclass
from enum import Enum
from typing import Final

from msgspec import Struct

from berth_server.api.errors import PlacementError, Reason
from berth_server.objects.candidate import CandidateRef


class Consistency(Enum):
    """Which replica may answer."""

    LEADER = "LEADER"
    ANY = "ANY"


class ExistingItem(Struct, frozen=True):
    """An item of the cluster. `min_version` 0: whatever the view has."""

    kind: str
    namespace: str
    name: str
    uid: str = ""
    min_version: int = 0


@dataclass(frozen=True, slots=True)
class HypotheticalItem:
    """An item that is not in the cluster: its manifest as JSON bytes. `namespace`: the one that stands in it."""

    kind: str
    manifest: bytes
    namespace: str = "default"


ItemRef = ExistingItem | HypotheticalItem


class ReadOptions(Struct, frozen=True):
    """How a read is answered. Times in seconds; `deadline` on the monotonic clock, until which waiting is allowed."""

    profile: str = ""
    max_view_age: float | None = None
    consistency: Consistency = Consistency.LEADER
    deadline: float | None = None


_DEFAULT_READ: Final = ReadOptions()


@dataclass(frozen=True, slots=True)
class FilterRequest:
    """Which candidates could take the item. `page_token` as the last answer gave it."""

    item: ItemRef
    read: ReadOptions = _DEFAULT_READ
    all_plugins: bool = False
    page_size: int = 10
    page_token: str = ""


@dataclass(frozen=True, slots=True)
class ScoreRequest:
    """Which candidate is best. `candidates`: look at these names only."""

    item: ItemRef
    read: ReadOptions = _DEFAULT_READ
    limit: int = 10
    candidates: tuple[str, ...] = ()


class PlanRequest(Struct, frozen=True):
    """Decide. `hold` in seconds; `owner` is authenticated identity plus the caller's token."""

    item: ItemRef
    owner: str
    read: ReadOptions = _DEFAULT_READ
    hold: float = 30.0
    dry_run: bool = False
    attempt_id: str = ""


@dataclass(frozen=True, slots=True)
class GroupRef:
    """A PodGroup or CompositePodGroup of the cluster, as `ExistingItem`."""

    kind: str
    namespace: str
    name: str
    uid: str = ""
    min_version: int = 0


@dataclass(frozen=True, slots=True)
class InlineObject:
    """The manifest of a group or a member. `field`: its path in the request. `copies`: None for one, under its name.

    `job`: the name of the Job that would create it; empty if none.
    """

    field: str
    what: HypotheticalItem
    copies: int | None = None
    job: str = ""


JOB_NAME_LABEL: Final = "batch.kubernetes.io/job-name"
"""On the Pods of a Job."""
MAX_MEMBERS: Final = 5000
"""Of an inline group."""


@dataclass(frozen=True, slots=True)
class InlineGroup:
    """A tree of groups as it would be once these objects, all of one namespace, were applied."""

    namespace: str
    objects: tuple[InlineObject, ...]


@dataclass(frozen=True, slots=True)
class PlanGroupRequest:
    """Where would a whole tree of groups go: the one that a group, or a member, belongs to."""

    what: GroupRef | ExistingItem | InlineGroup
    read: ReadOptions = _DEFAULT_READ


@dataclass(frozen=True, slots=True)
class ReserveGroupRequest:
    """Take room for all that a whole tree of groups needs, or for nobody. `hold` in seconds.

    `explained`: the answer is to say what became of every group and member.
    """

    what: GroupRef | ExistingItem
    owner: str
    read: ReadOptions = _DEFAULT_READ
    hold: float = 30.0
    attempt_id: str = ""
    explained: bool = False


@dataclass(frozen=True, slots=True)
class BindGroupRequest:
    """Assign all members of a tree for which `owner` holds room."""

    what: GroupRef | ExistingItem
    owner: str
    attempt_id: str = ""
    read: ReadOptions = _DEFAULT_READ


@dataclass(frozen=True, slots=True)
class ReleaseGroupRequest:
    """Give back the room that is held for members of a tree. `of_others`: whoever took it."""

    what: GroupRef | ExistingItem
    owner: str
    of_others: bool = False
    read: ReadOptions = _DEFAULT_READ


@dataclass(frozen=True, slots=True)
class ReserveRequest:
    """Take room on one named candidate. `hold` in seconds."""

    item: ExistingItem
    candidate: CandidateRef
    owner: str
    hold: float = 30.0
    profile: str = ""
    deadline: float | None = None
    attempt_id: str = ""


@dataclass(frozen=True, slots=True)
class ReleaseRequest:
    """Give the room of a held reservation back. `of_others`: whoever made it."""

    reservation_id: str
    owner: str
    of_others: bool = False


@dataclass(frozen=True, slots=True)
class BindRequest:
    """Assign: what a reservation names, or an item and a candidate, which are reserved first."""

    what: "str | tuple[ExistingItem, CandidateRef]"
    owner: str
    attempt_id: str = ""
    deadline: float | None = None


def existing(item: ItemRef) -> ExistingItem:
    """Return `item` when it exists in the cluster; only reads and dry runs may be hypothetical.

    Raises PlacementError INLINE_NOT_ALLOWED.
    """
    if isinstance(item, HypotheticalItem):
        raise PlacementError(
            Reason.INLINE_NOT_ALLOWED,
            f"item.manifest is for reads and dry runs only: create the {item.kind} and name it in"
            f" item.{item.kind.lower()}.",
            metadata={"field": "item.manifest"},
        )
    return item
