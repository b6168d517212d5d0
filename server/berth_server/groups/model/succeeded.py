"""Counts the members of a PodGroup that have succeeded, including those that were deleted since.

Succeeded members count toward the minimum, but Pods and Runs are garbage collected. So Berth records their names in a
condition of the PodGroup, which also survives a restart. Its message, the *record*, reads "2 succeeded: a,b". Names
make the record idempotent: a member that still exists is not counted twice.
"""

import re
from collections.abc import Set as AbstractSet
from functools import lru_cache
from itertools import accumulate
from typing import Final

from berth_server.objects.conditions import TRUE, OwnCondition, read_conditions
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import Group
from berth_server.objects.item import Item

MEMBERS_SUCCEEDED: Final = "berth.dev/MembersSucceeded"
MAX_NAMES_LENGTH: Final = 32_000
"""The API server limits a condition's message to 32,768 characters."""
_MESSAGE: Final = re.compile(r"([0-9]{1,9}) succeeded: (.*)")


class SucceededMembers(Frozen):
    """The content of the MembersSucceeded condition. `count` exceeds the number of names if not all names fit in it."""

    count: int = 0
    names: frozenset[str] = frozenset()


_EMPTY: Final = SucceededMembers()


def has_succeeded(item: Item) -> bool:
    """Return True if a member has finished its work. A Pod that exits with code 0 because it is deleted has not."""
    return item.succeeded and not item.terminating


def record_of(group: Group) -> SucceededMembers:
    """Return the record that is stored on a PodGroup."""
    return _parsed(group.conditions) if MEMBERS_SUCCEEDED.encode() in group.conditions else _EMPTY


def count_succeeded(group: Group, succeeded: AbstractSet[str], unfinished: AbstractSet[str]) -> int:
    """Return how many members have succeeded: those in the record, and the existing members named in `succeeded`.

    `unfinished` has the names of the live members. A recorded name that such a member uses again does not count.
    """
    record = record_of(group)
    return max(record.count, len(record.names | succeeded)) - len(record.names & unfinished)


def condition_for(group: Group, succeeded: AbstractSet[str]) -> OwnCondition | None:
    """Return the condition that adds these names to the record, or None if no write is needed.

    The record stops growing at the group's minimum. A root with a minimum of 1 never needs a record, and a declared
    gang (one with a `source`) has no PodGroup of the Workload API that could store it.
    """
    record = record_of(group)
    names = [*sorted(record.names), *sorted(succeeded - record.names)][: group.minimum]
    if len(names) <= record.count or (group.minimum == 1 and not group.parent) or group.source:
        return None
    ends = accumulate(len(name) + 1 for name in names)
    listed = ",".join(name for name, end in zip(names, ends, strict=True) if end <= MAX_NAMES_LENGTH)
    return OwnCondition(MEMBERS_SUCCEEDED, TRUE, "Succeeded", f"{len(names)} succeeded: {listed}")


@lru_cache(maxsize=256)
def _parsed(conditions: bytes) -> SucceededMembers:
    stored = read_conditions(conditions).get(MEMBERS_SUCCEEDED)
    match = None if stored is None else _MESSAGE.fullmatch(stored.message)
    if match is None:
        return _EMPTY
    count, names = match.groups()
    return SucceededMembers(int(count), frozenset(filter(None, names.split(","))))
