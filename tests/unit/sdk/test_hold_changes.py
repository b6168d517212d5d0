"""A hold follows what the server has granted, when that is not what the caller last knew."""

import asyncio

import grpc
import pytest

import berth
from berth.client import holding
from berth.testing import Cluster
from testkit.cluster.berth import until
from testkit.groups.group_objects import member_pod, pod_group
from testkit.pods import pod_json

MINE = {"labels": {"berth.dev/placed-by": "me"}}


def held_pods(cluster):
    return [one.item.name for one in cluster.client.list_reservations().reservations if one.HasField("held_until")]


def bound_pods(cluster, names):
    return [name for name in names if cluster.get(pod_json(name))["spec"].get("nodeName")]


@pytest.mark.parametrize("then", ["bind", "leave"])
async def test_a_gang_is_usable_after_the_member_that_named_it_was_replaced(then):
    with Cluster(driver=True) as cluster:
        cluster.create(pod_group())
        first, _ = [berth.ref(cluster.create(member_pod(name, **MINE))) for name in "ab"]

        async def replace_it():
            await until(lambda: cluster.get(pod_json("b"))["status"].get("conditions"), "it waits", patience=30)
            cluster.delete(member_pod("a"))
            cluster.create(member_pod("c", **MINE))
            cluster.add_node("n1")

        replacing = asyncio.create_task(replace_it())
        async with berth.Client(cluster.target) as client, client.hold_group(first, wait=30) as held:
            if then == "bind":
                await held.bind()
        await replacing
        assert (bound_pods(cluster, "bc"), held_pods(cluster)) == (["b", "c"] if then == "bind" else [], [])


@pytest.mark.parametrize(
    ("then", "want_bound"),
    [("renew", ["real"]), ("bind", ["real"]), ("transfer again", ["other"]), ("leave", [])],
)
async def test_a_transfer_that_failed_only_for_the_caller_is_followed(then, want_bound, monkeypatch):
    monkeypatch.setattr(holding, "RENEW_SECONDS", 0.01 if then == "renew" else 10)
    names = ["stand-in", "real", "other"]
    with Cluster() as cluster:
        cluster.add_node("n1")
        stand_in, real, other = [berth.ref(cluster.create(pod_json(name))) for name in names]
        async with berth.Client(cluster.target) as client, client.hold(stand_in) as held:

            async def lose_the_answer(*args, **kwargs):
                del client.transfer_reservation
                await client.transfer_reservation(*args, **kwargs)
                raise berth.BerthError(grpc.StatusCode.UNAVAILABLE, "cut off")

            client.transfer_reservation = lose_the_answer
            with pytest.raises(berth.errors.UnavailableError):
                await held.transfer(real)
            if then == "renew":
                await until(lambda: held.reservation.item.name == "real", "it is followed", patience=30)
            if then == "transfer again":
                await held.transfer(other)
            if then != "leave":
                await held.bind()
        assert (bound_pods(cluster, names), held_pods(cluster)) == (want_bound, [])
