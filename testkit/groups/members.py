"""Builders of group members and their candidates, for tests that run against every kind of item."""

from dataclasses import dataclass
from typing import Any, Protocol

from testkit.builders import Json, node_for_runs, runtime_pod
from testkit.groups.group_objects import member_pod, member_run
from testkit.harness import Harness
from testkit.pods import node_json, node_of


class Members(Protocol):
    """Builders for one kind. A place is a candidate with `room` slots, and each member uses one slot."""

    kind: str

    def place(self, name: str, room: int, **labels: str) -> list[Json]:
        """Build a candidate in these topology domains."""
        ...

    def member(self, name: str, group: str = "g", *, on: str = "", **more: Any) -> Json:
        """Build a member that is pending, or running on the candidate `on`."""
        ...

    def node(self, place: str) -> str:
        """Return the name of a candidate's Node."""
        ...

    def placed(self, harness: Harness) -> dict[str, str]:
        """Return member name -> candidate name for all assignments in the API."""
        ...


@dataclass(frozen=True)
class Runs:
    """Runs on Runtime Pods, whose domains are those of their Nodes."""

    kind: str = "Run"

    def place(self, name: str, room: int, **labels: str) -> list[Json]:
        """See Members."""
        return [
            node_for_runs(f"node-{name}", labels=_keys(labels)),
            runtime_pod(name, capacity={"runs": room}, node=f"node-{name}"),
        ]

    def member(self, name: str, group: str = "g", *, on: str = "", **more: Any) -> Json:
        """See Members."""
        return member_run(name, group, on=runtime_pod(on) if on else None, **more)

    def node(self, place: str) -> str:
        """See Members."""
        return f"node-{place}"

    def placed(self, harness: Harness) -> dict[str, str]:
        """See Members."""
        return {uid.removeprefix("ns/"): on.removeprefix("ns/") for uid, on in harness.placements().items()}


@dataclass(frozen=True)
class Pods:
    """Pods on Nodes."""

    kind: str = "Pod"

    def place(self, name: str, room: int, **labels: str) -> list[Json]:
        """See Members."""
        return [node_json(name, cpu=str(room), labels=_keys(labels))]

    def member(self, name: str, group: str = "g", *, on: str = "", **more: Any) -> Json:
        """See Members."""
        return member_pod(name, group, on=on, **more)

    def node(self, place: str) -> str:
        """See Members."""
        return place

    def placed(self, harness: Harness) -> dict[str, str]:
        """See Members."""
        names = [each.name for each in harness.service.state.items.values() if each.kind == "Pod"]
        found = {name: node_of(harness, name) for name in names}
        return {name: on for name, on in found.items() if on}


KINDS = (Runs(), Pods())


def _keys(labels: dict[str, str]) -> dict[str, str]:
    return {f"example.com/{key}": value for key, value in labels.items()}
