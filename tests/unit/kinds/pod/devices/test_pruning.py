"""Counting ends searches that have no solution, and never changes the result of one."""

import random
from math import inf

import pytest

from berth_server.kinds.pod.devices import allocator
from berth_server.kinds.pod.devices.allocator import AllocationError, DeviceSearch, SearchLimitError
from berth_server.kinds.pod.devices.site_search import NODE_STEPS
from testkit.objects.device_index import device_object, index_of, site_of, slice_of
from testkit.objects.devices import selectors

SIZES = (1, 2, 3, 7)


def request(count=1, size=None, **more):
    chosen = {} if size is None else {"selectors": selectors(f"device.attributes['d'].size == {size}")}
    return {"deviceClassName": "x", "count": count, **chosen, **more}


def partitions(card, sizes=SIZES):
    """Return every aligned part of a card with seven slots."""
    return [
        {
            "name": f"{card}-{size}-{start}",
            "attributes": {"size": {"int": size}, "card": {"string": card}},
            "consumesCounters": [{"counterSet": card, "counters": slots(range(start, start + size))}],
        }
        for size in sizes
        for start in range(0, 8 - size, size)
    ]


def slots(numbers):
    return {f"slot-{number}": {"value": 1} for number in numbers}


def search(devices, requests, constraints=(), held=(), steps=NODE_STEPS):
    """Return the picks as (request, device), or None. A list among the requests is a prioritized list."""
    pool = slice_of(devices)
    cards = {use["counterSet"] for device in devices for use in device.get("consumesCounters", ())}
    pool["spec"]["sharedCounters"] = [{"name": card, "counters": slots(range(7))} for card in sorted(cards)]
    specs = [
        {"name": f"r{number}", "firstAvailable": [entry | {"name": f"o{at}"} for at, entry in enumerate(wanted)]}
        if isinstance(wanted, list)
        else {"name": f"r{number}", "exactly": wanted}
        for number, wanted in enumerate(requests)
    ]
    claim = device_object("ResourceClaim", devices={"requests": specs, "constraints": list(constraints)})
    results = [{"driver": "d", "pool": "p", "device": name} for name in held]
    claim["status"] = {"allocation": {"devices": {"results": results}}}
    index = index_of([pool, device_object("DeviceClass"), claim])
    picks = DeviceSearch([index.claims["", "x"].requests], index.classes, site_of(index), index.usage.uses, steps).run()
    return picks and [(pick.option.name, pick.device.id[2]) for pick in picks]


NUMBERED = [{"name": f"d{n}", "attributes": {"id": {"int": n}, "pair": {"int": n // 2}}} for n in range(30)]
SHARED = [{"name": f"d{n}", "allowMultipleAllocations": True, "capacity": {"m": {"value": 10}}} for n in range(15)]
SIX = {"capacity": {"requests": {"m": 6}}}
CARDS = [part for card in "abcdefgh" for part in partitions(card)]


@pytest.mark.parametrize(
    ("devices", "requests", "constraint"),
    [
        pytest.param(SHARED, [request(16)], None, id="shareable devices"),
        pytest.param(SHARED, [request(8, **SIX), request(8, **SIX)], None, id="capacity"),
        pytest.param(NUMBERED[:15], [request()] * 16, {"distinctAttribute": "d/id"}, id="devices that differ"),
        pytest.param(NUMBERED, [request(16)], {"distinctAttribute": "d/pair"}, id="different values"),
        pytest.param(NUMBERED, [request(15), [request(17), request(16)]], None, id="every entry of a list"),
        pytest.param(CARDS, [request(17, 3)], None, id="parts"),
        pytest.param(CARDS, [request(6, 1), request(9, 7)], None, id="a later request"),
    ],
)
def test_too_few_devices_are_found_without_trying_every_combination(devices, requests, constraint):
    assert search(devices, requests, [constraint] if constraint else []) is None


def test_an_impossible_entry_of_a_list_leaves_steps_for_the_next():
    assert search(SHARED, [[request(16), request(8)]]) == [("r0/o1", f"d{n}") for n in range(8)]


@pytest.mark.parametrize("empty", "adh")
@pytest.mark.parametrize("small", [[request(3, 1)], [request(1, 1)] * 3], ids=["one request", "three requests"])
def test_small_parts_leave_the_only_empty_card_to_a_later_request(empty, small):
    picks = search(CARDS, [*small, request(1, 7)], held=[f"{card}-1-0" for card in "abcdefgh" if card != empty])
    assert picks[-1][1] == f"{empty}-7-0"


def test_a_search_that_counting_cannot_end_is_bounded():
    """Each value is on two neighbours of a ring, so at most seven of the 15 devices share none."""
    ring = [{"name": f"d{n}", "attributes": {"ids": {"ints": [n, (n + 1) % 15]}}} for n in range(15)]
    with pytest.raises(SearchLimitError):
        search(ring, [request()] * 8, [{"distinctAttribute": "d/ids"}], steps=100)


def random_problem(rng):
    devices = [part for card in "ab" for part in partitions(card, rng.sample(SIZES, 2)) if rng.random() < 0.4]
    for number in range(rng.randint(1, 3)):
        # A selector fails on a device without a size.
        size = {"size": {"int": rng.choice(SIZES)}} if rng.random() < 0.9 else {}
        attributes = {"card": {"strings": rng.sample("abc", rng.randint(1, 2))}, **size}
        devices.append(rng.choice([SHARED[number], {"name": f"d{number}"}]) | {"attributes": attributes})
    for device in rng.sample(devices, len(devices) // 5):
        device["allowMultipleAllocations"] = True
    rng.shuffle(devices)

    def option():
        more = rng.choice([{}] * 6 + [SIX, {"capacity": {"requests": {"m": 3}}}, {"allocationMode": "All"}])
        return request(rng.randint(1, 2), rng.choice([None, None, None, *SIZES]), **more)

    requests = [
        rng.choice([option(), option(), option() | {"adminAccess": True}, [option(), option()]])
        for _ in range(rng.randint(2, 3))
    ]
    scope = rng.choice([[], ["r0", "r1"], ["r1/o0", "r2"]])
    constraints = [{rng.choice(["matchAttribute", "distinctAttribute"]): "d/card", "requests": scope}]
    held = [device["name"] for device in devices if rng.random() < 0.1]
    return devices, requests, constraints[: rng.randint(0, 1)], held


@pytest.mark.costly
def test_counting_changes_no_pick_and_hides_no_error(monkeypatch):
    def outcome(problem, counts_after):
        monkeypatch.setattr(allocator, "_STEPS_BEFORE_COUNTING", counts_after)
        try:
            return search(*problem, steps=10**6)
        except AllocationError as error:
            return str(error)

    kinds = set()
    for seed in range(300):
        problem = random_problem(random.Random(seed))
        want = outcome(problem, inf)
        assert outcome(problem, 0) == want, f"seed {seed}"
        kinds.add(type(want))
    assert kinds == {list, str, type(None)}
