"""A hold ends between two tries of BindGroup, such as when a new leader has not inherited it."""

from contextlib import nullcontext

import grpc
import pytest

import berth
from berth.client import groups
from berth.testing import Cluster
from berth_server.api.ports import FencedError, RefusedError
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.placement.callers.end_causes import EndCauses
from testkit.groups.group_objects import member_pod, pod_group
from testkit.pods import pod_json

PARTLY_BOUND = "of 2 members are not bound"


def fence(monkeypatch, names):
    """Refuse the binds of these Pods. Return the function that would write them."""
    bind = EmbeddedStore.bind

    async def fenced_bind(store, ref, *args, **kwargs):
        if ref.name in names:
            raise FencedError("the Lease is about to expire")
        await bind(store, ref, *args, **kwargs)

    monkeypatch.setattr(EmbeddedStore, "bind", fenced_bind)
    return bind


@pytest.mark.parametrize(
    ("fenced", "is_free", "want"),
    [
        pytest.param("ab", True, {"a": "n1", "b": "n1"}, id="the places are free"),
        pytest.param("b", True, {"a": "n1", "b": "n1"}, id="the place of the rest is free"),
        pytest.param("ab", False, {"a": "NewLeader", "b": "NewLeader"}, id="the places are taken"),
        pytest.param("b", False, {"a": "n1", "b": "NewLeader"}, id="the place of the rest is taken"),
    ],
)
async def test_the_holder_gets_the_same_places_or_the_cause(fenced, is_free, want, monkeypatch):
    bind = fence(monkeypatch, fenced)

    async def change_the_leader(*_):
        monkeypatch.setattr(EmbeddedStore, "bind", bind)
        monkeypatch.setattr(EndCauses, "_find_ending", lambda *_: None)
        cluster.client.release_group(pod)
        if not is_free:
            cluster.create(pod_json("other", cpu="4", on="n1"))
        return True

    monkeypatch.setattr(groups, "pause_before_retry", change_the_leader)
    with Cluster() as cluster:
        cluster.add_node("n1")
        pod = berth.ref([cluster.create(thing) for thing in (pod_group(), member_pod("b"), member_pod("a"))][-1])
        with nullcontext() if "NewLeader" not in want.values() else pytest.raises(berth.BerthError, match=PARTLY_BOUND):
            async with berth.Client(cluster.target) as client, client.hold_group(pod) as held:
                answer = await held.bind()
    got = {one.item.name: one.bound.candidate.name or one.failure.metadata.get("cause") for one in answer.members}
    assert (got, answer.failed) == (want, list(want.values()).count("NewLeader"))


async def test_the_rest_is_released_if_the_answer_of_the_new_leader_is_lost(monkeypatch):
    bind = fence(monkeypatch, "b")

    async def lose_the_answer(*args, **kwargs):
        await berth.Client.reserve_group(client, *args, **kwargs)
        raise berth.BerthError(grpc.StatusCode.UNAVAILABLE, "cut off")

    async def change_the_leader(*_):
        monkeypatch.setattr(EmbeddedStore, "bind", bind)
        monkeypatch.setattr(EndCauses, "_find_ending", lambda *_: None)
        cluster.client.release_group(pod)
        client.reserve_group = lose_the_answer
        return True

    monkeypatch.setattr(groups, "pause_before_retry", change_the_leader)
    with Cluster() as cluster:
        cluster.add_node("n1")
        pod = berth.ref([cluster.create(thing) for thing in (pod_group(), member_pod("b"), member_pod("a"))][-1])
        with pytest.raises(berth.BerthError, match=PARTLY_BOUND):
            async with berth.Client(cluster.target) as client, client.hold_group(pod) as held:
                answer = await held.bind()
        left = [one.item.name for one in cluster.client.list_reservations().reservations if one.HasField("held_until")]
    assert (answer.failed, left) == (1, [])


@pytest.mark.parametrize("fenced", "ab", ids=["the first member", "the last member"])
@pytest.mark.parametrize("is_deleted", [False, True], ids=["a new leader", "deleted"])
async def test_a_member_beyond_the_minimum_is_not_called_kept_after_its_loss(fenced, is_deleted, monkeypatch):
    fence(monkeypatch, fenced)

    async def lose_the_member(*_):
        if is_deleted:
            cluster.delete(member_pod(fenced))
        else:
            monkeypatch.setattr(EndCauses, "was_lost", lambda *_: False)
            cluster.client.release_group(bound)
        return True

    monkeypatch.setattr(groups, "pause_before_retry", lose_the_member)
    with Cluster() as cluster:
        cluster.add_node("n1")
        cluster.create(pod_group("g", 1))
        members = [cluster.create(member_pod(name)) for name in "ab"]
        bound = next(berth.ref(member) for member in members if member["metadata"]["name"] != fenced)
        with pytest.raises(berth.BerthError, match=PARTLY_BOUND):
            async with berth.Client(cluster.target) as client, client.hold_group(bound) as held:
                answer = await held.bind()
    failures = {one.item.name: (one.failure.reason, groups.is_kept(one)) for one in answer.members if one.failure.code}
    assert (failures, answer.failed) == ({fenced: ("UNKNOWN_RESERVATION", False)}, 1)


@pytest.mark.parametrize("binds", [1, 2], ids=["one bind", "a second bind omits the member"])
def test_a_blocking_hold_raises_at_its_end_if_a_member_was_refused(binds, monkeypatch):
    bind = EmbeddedStore.bind

    async def refuse_one(store, ref, *args, **kwargs):
        if ref.name == "b":
            raise RefusedError("a policy forbids it", code=403, reason="Forbidden")
        await bind(store, ref, *args, **kwargs)

    monkeypatch.setattr(EmbeddedStore, "bind", refuse_one)
    with Cluster() as cluster:
        cluster.add_node("n1")
        members = [cluster.create(thing) for thing in (pod_group("g", 1), member_pod("b"), member_pod("a"))]
        hold = cluster.client.hold_group(berth.ref(members[-1]))
        with pytest.raises(berth.BerthError, match=PARTLY_BOUND) as raised, hold as held:
            answers = [held.bind() for _ in range(binds)]
    assert (answers[0].failed, raised.value.reason, raised.value.cause) == (1, "BIND_REFUSED", "BindFailed")
