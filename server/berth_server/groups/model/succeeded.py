"""Counts the members of a PodGroup that have succeeded, including those that were deleted since.

Succeeded members count toward the minimum, but Pods and Runs are garbage collected. So Berth records their names in a
condition of the PodGroup, which also survives a restart. Its message, the *record*, reads "2 succeeded: a,b". Names
make the record idempotent: a member that still exists is not counted twice.
"""

from collections.abc import Set as AbstractSet
from functools import lru_cache
from typing import Final

from berth_server.objects.conditions import TRUE, OwnCondition, read_conditions
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.stored_texts import MEMBERS_SUCCEEDED, SucceededMembers, succeeded_in, succeeded_message

MAX_NAMES_LENGTH: Final = 32_000
"""The API server limits a condition's message to 32,768 characters."""
_EMPTY: Final = SucceededMembers()


def has_succeeded(item: Item) -> bool:
    """Return True if a member has finished its work. A Pod that exits with code 0 because it is deleted has not."""
    return item.succeeded and not item.terminating


def record_of(group: Group) -> SucceededMembers:
    """Return the record that is stored on a PodGroup."""
    # `group.conditions` is raw JSON. Most groups have no record, and a search in the bytes spares the parsing.
    if MEMBERS_SUCCEEDED.encode() not in group.conditions:
        return _EMPTY
    return _parse_record(group.conditions)


def count_succeeded(group: Group, succeeded: AbstractSet[str], unfinished: AbstractSet[str]) -> int:
    """Return how many members have succeeded: those in the record, and the existing members named in `succeeded`.

    `unfinished` has the names of the live members. A recorded name that such a member uses again does not count.
    """
    record = record_of(group)
    known_by_name = len(record.names | succeeded)
    # A record that was too long for all its names counts more members than it lists.
    total = max(record.count, known_by_name)
    reused_names = record.names & unfinished
    return total - len(reused_names)


def condition_for(group: Group, succeeded: AbstractSet[str]) -> OwnCondition | None:
    """Return the condition that adds the names in `succeeded` to the record, or None if no write is needed."""
    if group.is_declared_gang:
        return None  # there is no PodGroup of the Workload API that could store the record
    if group.minimum == 1 and not group.parent:
        return None  # any later member reaches this minimum alone, and no parent group counts on this group

    record = record_of(group)
    new_names = succeeded - record.names
    all_names = sorted(record.names) + sorted(new_names)
    names = all_names[: group.minimum]  # the record only serves to reach the minimum, so it stops growing there
    if len(names) <= record.count:
        return None  # the record would not grow
    message = succeeded_message(len(names), _names_that_fit(names))
    return OwnCondition(MEMBERS_SUCCEEDED, TRUE, reason="Succeeded", message=message)


def _names_that_fit(names: list[str]) -> list[str]:
    fitting = []
    length = 0
    for name in names:
        length += len(name) + len(",")
        if length > MAX_NAMES_LENGTH:
            break
        fitting.append(name)
    return fitting


@lru_cache(maxsize=256)
def _parse_record(conditions: bytes) -> SucceededMembers:
    """Read the record from a group's conditions in JSON. A missing or malformed message gives an empty record."""
    stored = read_conditions(conditions).get(MEMBERS_SUCCEEDED)
    return _EMPTY if stored is None else succeeded_in(stored.message)
