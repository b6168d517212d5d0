"""Reference placement for groups of Runs. It copies the world for each try instead of undoing, and uses Fractions.

A member fits a candidate that advertises, and has enough free of, every requested resource. The least loaded candidate
after placement wins: by its highest utilization, then by the sum of its utilizations, then by name.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction

Amounts = Mapping[str, int]


@dataclass(frozen=True)
class Place:
    """A candidate with its capacity, usage and topology labels."""

    name: str
    capacity: Amounts
    used: Amounts
    labels: Mapping[str, str]


@dataclass(frozen=True)
class Member:
    """A Run that is to be placed."""

    name: str
    requests: Amounts


@dataclass(frozen=True)
class PodGroup:
    """`running` has the candidate name of each member that is already scheduled."""

    name: str
    minimum: int
    members: Sequence[Member]
    running: Sequence[str] = ()
    key: str = ""


@dataclass(frozen=True)
class CompositePodGroup:
    """A group of groups."""

    name: str
    minimum: int
    children: Sequence["Group"]
    key: str = ""


Group = PodGroup | CompositePodGroup
World = Mapping[str, Place]
Placements = Mapping[str, str]
"""member -> candidate"""


class BrokenTopologyError(Exception):
    """The members that are already scheduled violate the topology constraint."""


def decide(world: World, root: Group) -> Placements | None:
    """Return the candidate of each placed member, or None if no member is placed."""
    try:
        found = _anywhere(world, root)
    except BrokenTopologyError:
        return None
    return found or None


def feasible_domains(world: World, group: Group) -> list[str]:
    """Return the domains of a root's topology key in which the root would fit."""
    return [value for value, inside in _domains(world, group) if _inside(inside, group) is not None]


def _anywhere(world: World, group: Group) -> Placements | None:
    """Try the group in each of its domains, and return the placements in the best one."""
    if not group.key:
        return _inside(world, group)
    fits = [(inside, found) for _, inside in _domains(world, group) if (found := _inside(inside, group)) is not None]
    if not fits:
        return None
    totals = [len(_running(group)) + len(found) for _, found in fits]
    best, most = None, -1
    for (inside, found), total in zip(fits, totals, strict=True):
        points = (total * 100 // max(totals) if max(totals) else 0) + _fullness(inside, group, found)
        if points > most:
            best, most = found, points
    return best


def _domains(world: World, group: Group) -> list[tuple[str, World]]:
    by_value: dict[str, dict[str, Place]] = {}
    for name, place in world.items():
        if place.labels.get(group.key):
            by_value.setdefault(place.labels[group.key], {})[name] = place
    pinned = {world[name].labels.get(group.key, "") if name in world else _unknown(name) for name in _running(group)}
    if "" in pinned or len(pinned) > 1:
        raise BrokenTopologyError
    return [(value, by_value[value]) for value in sorted(by_value) if not pinned or value in pinned]


def _unknown(name: str) -> str:
    raise BrokenTopologyError(name)


def _inside(world: World, group: Group) -> Placements | None:
    if isinstance(group, CompositePodGroup):
        return _children(world, group)
    placed: dict[str, str] = {}
    for member in group.members:
        ratios = {name: _load(place, member) for name, place in world.items() if _takes(place, member)}
        if ratios:
            name = min(ratios, key=lambda each: (ratios[each], each))
            placed[member.name] = name
            world = {**world, name: _with(world[name], member.requests)}
    return placed if len(group.running) + len(placed) >= group.minimum else None


def _children(world: World, group: CompositePodGroup) -> Placements | None:
    placed: dict[str, str] = {}
    successes = 0
    for number, child in enumerate(group.children):
        if successes + len(group.children) - number < group.minimum:
            # Too few children remain to reach the minimum. Skip them, without even checking their topology.
            return None
        found = _anywhere(world, child)
        if found is None:
            continue
        successes += 1
        placed.update(found)
        requests = {member.name: member.requests for member in _members(child)}
        for member, name in found.items():
            world = {**world, name: _with(world[name], requests[member])}
    return placed if successes >= group.minimum else None


def _fullness(world: World, group: Group, found: Placements) -> int:
    asked: dict[str, int] = {}
    for member in _members(group):
        for resource, amount in member.requests.items() if member.name in found else ():
            asked[resource] = asked.get(resource, 0) + amount
    each = []
    for resource, amount in asked.items():
        having = [place for place in world.values() if place.capacity.get(resource, 0) > 0]
        there = sum(place.capacity[resource] for place in having)
        if there:
            taken = amount + sum(place.used.get(resource, 0) for place in having)
            each.append(min(taken, there) * 100 // there)
    return sum(each) // len(each) if each else 0


def _takes(place: Place, member: Member) -> bool:
    return all(
        resource in place.capacity and place.used.get(resource, 0) + amount <= place.capacity[resource]
        for resource, amount in member.requests.items()
    )


def _load(place: Place, member: Member) -> tuple[Fraction, Fraction]:
    ratios = [
        Fraction(place.used.get(resource, 0) + member.requests.get(resource, 0), has)
        for resource, has in place.capacity.items()
        if has > 0
    ]
    return max(ratios, default=Fraction(0)), sum(ratios, Fraction(0))


def _with(place: Place, requests: Amounts) -> Place:
    taken = {name: place.used.get(name, 0) + requests.get(name, 0) for name in {*place.used, *requests}}
    return replace(place, used=taken)


def _members(group: Group) -> list[Member]:
    if isinstance(group, PodGroup):
        return list(group.members)
    return [member for child in group.children for member in _members(child)]


def _running(group: Group) -> list[str]:
    if isinstance(group, PodGroup):
        return list(group.running)
    return [name for child in group.children for name in _running(child)]
