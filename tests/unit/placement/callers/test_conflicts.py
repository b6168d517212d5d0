"""Of two reservations that cannot both be kept, the right one ends, whichever is checked first."""

import json

import pytest

from berth_server.api.errors import Reason
from berth_server.api.requests import RenewRequest
from berth_server.config.file import ReservationsConfig
from berth_server.objects.stored_texts import reservation_message
from testkit.calls.holders import (
    MINE,
    OnePod,
    add,
    assert_binds,
    avoiding,
    cause_of,
    error_of,
    hold_on,
    holding,
    successor,
)
from testkit.pods import node_json, pod_json
from testkit.victims.preempting import Preempting


def resized(h, name, cpu):
    return h.change("Pod", name, {"spec": {"containers": pod_json(name, cpu=cpu)["spec"]["containers"]}})


def intruder(h, cpu):
    return add(h, pod_json("theirs", cpu=cpu, on="n1", scheduler="other"))


CONFLICTS = {
    "room for one": (lambda h: intruder(h, "2"), {"low": "Taken"}),
    "room only for the lower": (lambda h: intruder(h, "3"), {"high": "Taken"}),
    "room for none": (lambda h: intruder(h, "4"), {"high": "Taken", "low": "Taken"}),
    "the higher has grown": (lambda h: resized(h, "high", "4"), {"high": "ItemChanged"}),
    "the lower has grown": (lambda h: resized(h, "low", "3"), {"low": "ItemChanged"}),
    "a label in the same zone": (lambda h: h.label("Pod", "high", app="loud"), {"high": "ItemChanged"}),
}


@pytest.mark.one_in(5)
@pytest.mark.parametrize("crash", [False, True], ids=["same leader", "next leader"])
@pytest.mark.parametrize("order", [1, -1], ids=["high first", "low first"])
@pytest.mark.parametrize(("happen", "want"), CONFLICTS.values(), ids=CONFLICTS)
async def test_the_right_one_ends(happen, want, order, crash):
    h = await Preempting(
        *(node_json(name, cpu="4", labels={"zone": "a"}) for name in ("n1", "n2")),
        pod_json("high", cpu="2", **MINE | {"priority": 100}),
        pod_json("low", **MINE),
        pod_json("shy", **MINE, **avoiding("loud")),
    ).start()
    places = [("high", "n1"), ("low", "n1"), ("shy", "n2")][::order]
    ids = {name: (await hold_on(h, name, node, "local")).id for name, node in places}
    await h.run_for(2)
    await h.label("Pod", "high", harmless="yes")
    await h.run_for(2)
    await happen(h)
    h = await successor(h) if crash else h
    h.pump()
    for name, reservation_id in ids.items():
        renewal = h.service.renew(RenewRequest(reservation_id, "local", 30))
        assert await cause_of(renewal) == want[name] if name in want else await renewal


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("node", "fields", "is_restored"),
    [
        pytest.param("n2", {}, True, id="on a free Node"),
        pytest.param("n1", {}, False, id="over a higher priority"),
        pytest.param("n2", {"id": "one"}, False, id="no ID"),
        pytest.param("n2", {"owner": ""}, False, id="no owner"),
        pytest.param("n2", {"owner": "extender"}, False, id="no caller"),
        pytest.param("n2", {"createdAt": 2**54}, False, id="from the future"),
        pytest.param("n2", {"term": 10**6}, False, id="for ever"),
        pytest.param("n2", {"members": 0}, False, id="no members"),
        pytest.param("n2", {"profile": "gone"}, False, id="no profile"),
        pytest.param("n2", {"id": None}, False, id="the ID of another"),
    ],
)
async def test_a_forged_record_harms_nobody(node, fields, is_restored):
    forged = pod_json("forged", cpu="4", labels=MINE["labels"])
    h = await holding(caller := OnePod(), node_json("n2", cpu="4"), forged, pod_json("third", **MINE))
    await h.run_for(2)
    uid = node_json(node)["metadata"]["uid"]
    record = {"id": "f" * 32, "owner": "user:third", "nodeUid": uid, "createdAt": h.clock.wall()} | fields
    message = reservation_message(json.dumps(record | {"id": record["id"] or caller.id}))
    await h.set_status("Pod", "forged", nominatedNodeName=node, conditions=[h.condition("mine") | {"message": message}])
    h = await successor(h)
    assert bool(h.nominated("forged")) == is_restored
    await hold_on(h, "third", owner="user:third")
    await assert_binds(caller, h)


@pytest.mark.parametrize(
    ("limits", "want"),
    [({}, 1), ({"max_percent_of_pool": 75}, 3), ({"max_percent_of_pool": 100, "max_per_caller": 2}, 2)],
    ids=["default", "share", "count"],
)
async def test_the_limits_are_settings(limits, want):
    h = await Preempting(node_json(cpu="4"), *map(pod_json, "abcd"), reservations=ReservationsConfig(**limits)).start()
    for name in "abcd"[:want]:
        await hold_on(h, name)
    assert (await error_of(hold_on(h, "d"))).reason is Reason.TOO_MANY_HELD
