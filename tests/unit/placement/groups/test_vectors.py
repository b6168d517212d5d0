"""The Workload API's test vectors, run through the queue and the driver for Runs and for Pods."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

import pytest

from testkit.builders import Json
from testkit.groups.group_objects import RACK, composite, pod_group, stage
from testkit.groups.members import KINDS, Members
from testkit.groups.progress import conditions, quiet

ZONE = "example.com/zone"
Place = tuple[str, int, dict[str, str]]


@dataclass(frozen=True)
class Vector:
    """Groups, candidates as (name, slots, labels), and members as (name, group, current candidate).

    `want`: members per candidate afterwards. `want_reasons`: InitiallyScheduled reasons other than Scheduled.
    """

    groups: Sequence[Json]
    places: Sequence[Place]
    members: Sequence[tuple[str, str, str]]
    want: dict[str, int] = field(default_factory=dict)
    want_reasons: dict[str, str] = field(default_factory=dict)


def gang(count: int, group: str = "g", on: str = "") -> list[tuple[str, str, str]]:
    """Describe `count` members of a group."""
    return [(f"{group}{'-on' if on else ''}-{number}", group, on) for number in range(count)]


def rack(name: str, room: int, value: str = "", zone: str = "") -> Place:
    """Describe a candidate in a rack and a zone."""
    return name, room, {key: found for key, found in (("rack", value), ("zone", zone)) if found}


EXAMPLE = (
    composite("root", 2, key=ZONE),
    *(pod_group(name, size, parent="root", key=RACK) for name, size in (("driver", 1), ("workers", 8))),
)
NO_ALLOWANCE = {"g": "Unschedulable"}
VECTORS = {
    "1 gang of 4, room for 3": Vector([pod_group(minimum=4)], [rack("a", 3)], gang(4), {}, NO_ALLOWANCE),
    "2 gang of 2 with 4, room for 3": Vector([pod_group(minimum=2)], [rack("a", 3)], gang(4), {"a": 3}),
    "3 gang of 4, 3 run, 1 is new": Vector(
        [pod_group(minimum=4)], [rack("a", 3), rack("b", 1)], [*gang(3, on="a"), *gang(1)], {"a": 3, "b": 1}
    ),
    "3 the new one does not fit": Vector(
        [pod_group(minimum=4)], [rack("a", 3)], [*gang(3, on="a"), *gang(1)], {"a": 3}, NO_ALLOWANCE
    ),
    "4 gang of 4 is whole, 1 more does not fit": Vector(
        [pod_group(minimum=4)], [rack("a", 4)], [*gang(4, on="a"), *gang(1)], {"a": 4}
    ),
    "5 basic, no room": Vector([pod_group(minimum=None)], [rack("a", 0)], gang(3), {}, NO_ALLOWANCE),
    "5 basic, room for 1": Vector([pod_group(minimum=None)], [rack("a", 1)], gang(3), {"a": 1}),
    "6 members in a full rack": Vector(
        [pod_group(minimum=1, key=RACK)],
        [rack("a", 1, "r1"), rack("b", 5, "r2")],
        [*gang(1, on="a"), *gang(1)],
        {"a": 1},
    ),
    "7 members in two racks": Vector(
        [pod_group(minimum=3, key=RACK)],
        [rack("a", 5, "r1"), rack("b", 5, "r2")],
        [("x", "g", "a"), ("y", "g", "b"), *gang(1)],
        {"a": 1, "b": 1},
        {"g": "SchedulerError"},
    ),
    **{
        f"7 members in {first!r} and {second!r}": Vector(
            [pod_group(minimum=3, key=RACK)],
            [("a", 5, {"rack": first}), ("b", 5, {"rack": second})],
            [("x", "g", "a"), ("y", "g", "b"), *gang(1)],
            {"a": 1, "b": 1},
            {"g": "SchedulerError"},
        )
        for first, second in (("", "r1"), ("r1", ""))
    },
    "8 an empty value is no domain": Vector(
        [pod_group(minimum=2, key=RACK)], [("a", 5, {"rack": ""})], gang(2), {}, NO_ALLOWANCE
    ),
    "8 one place has no label": Vector(
        [pod_group(minimum=2, key=RACK)], [rack("a", 5), rack("b", 2, "r1")], gang(2), {"b": 2}
    ),
    "8 no place has a label": Vector([pod_group(minimum=2, key=RACK)], [rack("a", 5)], gang(2), {}, NO_ALLOWANCE),
    "9 the tighter rack": Vector(
        [pod_group(minimum=2, key=RACK)], [rack("a", 8, "r1"), rack("b", 4, "r2")], gang(2), {"b": 2}
    ),
    "9 the tighter rack, which takes fewer": Vector(
        [pod_group(minimum=2, key=RACK)], [rack("a", 40, "r1"), rack("b", 3, "r2")], gang(4), {"b": 3}
    ),
    "10 the zone in which all find a rack": Vector(
        EXAMPLE,
        [rack("a1", 8, "ra", "a"), rack("b1", 8, "rb", "b"), rack("b2", 1, "rc", "b")],
        [*gang(1, "driver"), *gang(8, "workers")],
        {"b1": 8, "b2": 1},
    ),
    "11 one child of two is enough": Vector(
        [composite("root", 1), pod_group("small", 1, parent="root"), pod_group("large", 5, parent="root")],
        [rack("a", 3)],
        [*gang(1, "small"), *gang(5, "large")],
        {"a": 1},
        {"large": "Unschedulable"},
    ),
    "12 one child of two is not enough": Vector(
        [composite("root", 2), pod_group("small", 1, parent="root"), pod_group("large", 5, parent="root")],
        [rack("a", 3)],
        [*gang(1, "small"), *gang(5, "large")],
        {},
        dict.fromkeys(("root", "small", "large"), "Unschedulable"),
    ),
}


@pytest.mark.one_in(5)
@pytest.mark.parametrize("members", KINDS, ids=lambda kind: kind.kind)
@pytest.mark.parametrize("vector", VECTORS.values(), ids=VECTORS)
async def test_where_members_go(members: Members, vector: Vector) -> None:
    """Each group gets at least its minimum or nothing, and its condition reports which."""
    places = [thing for name, room, labels in vector.places for thing in members.place(name, room, **labels)]
    items = [members.member(name, group, on=on) for name, group, on in vector.members]
    harness = await stage(*vector.groups, *places, *items)
    await harness.drive()
    assert Counter(members.placed(harness).values()) == vector.want
    assert not harness.reservations
    await quiet(harness, 1.5)
    for name, kind in ((each["metadata"]["name"], each["kind"]) for each in vector.groups):
        reason = vector.want_reasons.get(name, "Scheduled")
        assert conditions(harness, name, kind)[f"{kind}InitiallyScheduled"][:2] == (str(reason == "Scheduled"), reason)
