"""Invariants of gangs. Each has a topology key, and its members request the same cpu."""

import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from math import inf
from typing import Final

from testkit.oracle.pods.requests import allocatable, asked
from testkit.oracle.pods.world import Json, World
from testkit.soaks.churn.checker.state import (
    Change,
    Key,
    State,
    domain_of,
    group_key,
    is_deleted,
    key_of,
    minimum_of,
    node_name,
    title,
)

START_SECONDS: Final = 10.0
"""Without faults, a gang must reach its minimum within this time after its first bind."""


def gang_in_one_domain(state: State, change: Change) -> Iterator[str]:
    """A member joins the domain of those that run. A gang whose members have all ended or are leaving may move."""
    if not change.is_bind or not state.group_of(change.after):
        return
    pod, group = change.after, state.group_of(change.after)
    chosen = domain_of(state.node_of(pod), group)
    occupied = {domain_of(state.node_of(member), group) for member in state.members(group) if node_name(member)}
    for domain in sorted(occupied - {chosen}):
        yield f"{title(pod)} was bound in {chosen}, but its gang runs in {domain}"


class GangStartsWithMinimum:
    """A gang's first member is bound only in a domain that had capacity for the minimum once that many existed.

    Members are bound by separate writes, of which any can fail, so the state after the first proves nothing. Nor does
    the state just before it: the place of a member whose write failed earlier may have been taken since.
    """

    def __init__(self) -> None:
        self._created: Counter[Key] = Counter()
        self._started: set[Key] = set()
        self._had_capacity: defaultdict[Key, set[str]] = defaultdict(set)

    def __call__(self, state: State, change: Change) -> Iterator[str]:
        if change.kind == "Pod" and not change.before:
            self._created[group_key(change.after)] += 1
        if not change.is_bind:
            return
        # Only a bind reduces the free capacity, so each of its peaks lies just before one.
        self._note_capacity(state)
        pod = change.after
        gang, group = group_key(pod), state.group_of(pod)
        if not group or gang in self._started:
            return
        self._started.add(gang)
        domain, minimum = domain_of(state.node_of(pod), group), minimum_of(group)
        if self._created[gang] < minimum:
            yield f"gang {title(group)} was started with {self._created[gang]} of {minimum} members"
        elif domain not in self._had_capacity[gang]:
            yield f"gang {title(group)} was started in {domain}, which never had capacity for {minimum} members"

    def _note_capacity(self, state: State) -> None:
        world = state.world()
        examples = {group_key(pod): pod for pod in state.all("Pod") if state.group_of(pod)}
        for member in examples.values():
            group = state.group_of(member)
            gang, minimum = key_of(group), minimum_of(group)
            if gang in self._started or self._created[gang] < minimum:
                continue
            for domain, nodes in state.domains(group).items():
                if sum(_free_cpu(world, node) // asked(member, "cpu") for node in nodes) >= minimum:
                    self._had_capacity[gang].add(domain)


class PartlyBoundGangs:
    """Finds the gangs whose start was not completed. Members that are evicted or end later do not matter."""

    def __init__(self, now: Callable[[], float] = time.monotonic) -> None:
        self._now = now
        self._binds: Counter[Key] = Counter()
        self._began: dict[Key, float] = {}
        self._ended: dict[Key, float] = {}
        """When each gang reached its minimum, or was deleted."""

    def follow(self, state: State, change: Change) -> None:
        if change.is_bind and (group := state.group_of(change.after)):
            gang = key_of(group)
            self._binds[gang] += 1
            self._began.setdefault(gang, self._now())
            if self._binds[gang] >= minimum_of(group):
                self._ended.setdefault(gang, self._now())
        elif change.kind == "PodGroup" and is_deleted(change.after):
            self._ended.setdefault(key_of(change.before), self._now())

    def late(self) -> list[str]:
        """Return the titles of the gangs that took, or have so far taken, longer than START_SECONDS."""
        seconds = {gang: min(self._ended.get(gang, inf), self._now()) - began for gang, began in self._began.items()}
        return ["/".join(gang) for gang in sorted(seconds) if seconds[gang] > START_SECONDS]


def _free_cpu(world: World, node: Json) -> int:
    return allocatable(node, "cpu") - sum(asked(pod, "cpu") for pod in world.on(node))
