"""`hold` and `hold_group` against an embedded server."""

import asyncio
import math
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from unittest.mock import AsyncMock

import grpc
import pytest

import berth
from berth.client import grants, holding
from berth.errors import NotFoundError, NotPlacedError
from berth.testing import Cluster
from berth.v1.placement_service_pb2 import Failure, RenewReservationsResponse
from berth_server.api.ports import ThrottledError
from berth_server.kube.memory.store import EmbeddedStore
from testkit.cluster.berth import until
from testkit.groups.group_objects import member_pod, pod_group
from testkit.pods import pod_json

pytestmark = pytest.mark.parametrize("method", ["hold", "hold_group"])
NODE = {"kind": "Node", "metadata": {"name": "n1"}}
FOR_EVER = 30


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(holding, "RENEW_SECONDS", 0.01)
    with Cluster() as started:
        started.add_node("n1")
        yield started


@pytest.fixture
def subject(cluster, method):
    """The Pod or the gang that the method holds."""
    things = [pod_json("a")] if method == "hold" else [pod_group(), member_pod("b"), member_pod("a")]
    return berth.ref([cluster.create(thing) for thing in things][-1])


@pytest.fixture
async def client(cluster):
    async with berth.Client(cluster.target) as opened:
        yield opened


def outcome(cluster):
    """The Pod's Node, and how many reservations are still held."""
    held = [one for one in cluster.client.list_reservations().reservations if one.HasField("held_until")]
    return cluster.get(pod_json("a"))["spec"].get("nodeName") or "", len(held)


async def test_it_is_renewed_until_the_bind(cluster, client, subject, method):
    async with getattr(client, method)(subject) as held:
        first = held.reservation.held_until.ToMilliseconds()
        await until(
            lambda: cluster.client.get_reservation(held.reservation).held_until.ToMilliseconds() > first + 5,
            "it is renewed",
            patience=FOR_EVER,
        )
        await held.bind()
        await asyncio.sleep(0.03)  # the end of a bound reservation is no loss
    assert outcome(cluster) == ("n1", 0)


@pytest.mark.parametrize("error", [KeyError, TimeoutError, asyncio.CancelledError])
async def test_it_is_released_on_exit(cluster, client, subject, method, error):
    with pytest.raises(error):
        async with getattr(client, method)(subject):
            raise error
    assert outcome(cluster) == ("", 0)


async def test_a_loss_ends_the_block(cluster, client, subject, method):
    client.renew_reservation = never  # the batch has the cause, and the server may be gone a moment later

    async def prepare():
        async with getattr(client, method)(subject):
            cluster.delete(NODE)
            await asyncio.sleep(FOR_EVER)

    with pytest.raises(NotFoundError) as raised:
        await prepare()
    assert raised.value.cause == "CandidateGone"
    with pytest.raises(NotPlacedError):
        await prepare()


@pytest.mark.one_in(3)
@pytest.mark.parametrize("seconds", [0, 0.05], ids=["seen by the bind", "seen by a renewal"])
@pytest.mark.parametrize(("is_free", "want"), [(True, "n1"), (False, "NewLeader")], ids=["free", "taken meanwhile"])
async def test_only_the_same_place_is_taken_from_a_new_leader(cluster, client, subject, method, seconds, is_free, want):
    try:
        async with getattr(client, method)(subject) as held:
            _ = cluster.client.release(held.reservation) if method == "hold" else cluster.client.release_group(subject)
            held.reservation.id = "0" * 8 + held.reservation.id[8:]  # the prefix of another process
            if not is_free:
                cluster.create(pod_json("other", cpu="4", on="n1"))
                cluster.add_node("n2")
            await asyncio.sleep(seconds)
            await held.bind()
        got = outcome(cluster)[0]
    except NotFoundError as error:
        got = error.cause
    assert (got, outcome(cluster)[1]) == (want, 0)


@pytest.mark.parametrize("code", ["UNAVAILABLE", "INTERNAL"])
async def test_a_failed_renewal_is_no_loss(cluster, client, subject, method, code):
    tries = []

    async def unavailable(*_, **__):
        tries.append(1)
        raise berth.BerthError(grpc.StatusCode[code], "no leader")

    client.renew_reservation = client.renew_reservations = unavailable
    async with getattr(client, method)(subject) as held:
        await until(lambda: len(tries) > 2, "the renewal is retried", patience=FOR_EVER)
        await held.bind()
    assert outcome(cluster) == ("n1", 0)


async def never(*_, **__):
    await asyncio.Event().wait()


@pytest.mark.parametrize(
    "answer", [berth.BerthError(grpc.StatusCode.UNAVAILABLE, "cut off"), never], ids=["refused", "silent"]
)
async def test_a_holder_that_cannot_renew_gives_up(cluster, client, subject, method, monkeypatch, answer):
    monkeypatch.setattr(holding, "FAILOVER_SECONDS", 0.05 - 30)
    client.renew_reservations = AsyncMock(side_effect=answer)
    with pytest.raises(berth.BerthError, match="could not be renewed") as raised:
        async with getattr(client, method)(subject):
            await asyncio.sleep(FOR_EVER)
    assert raised.value.cause == "Expired"
    await until(lambda: outcome(cluster) == ("", 0), "it is released", patience=FOR_EVER)


async def test_the_holds_of_a_client_share_their_calls(cluster, client, subject, method):
    other = berth.ref(cluster.create(pod_json("other")))
    batch = client.renew_reservations = AsyncMock(wraps=client.renew_reservations)
    alone = client.renew_reservation = AsyncMock()
    async with getattr(client, method)(subject), client.hold(other, hold=60, owner_token="two"):  # noqa: S106
        batch.reset_mock()
        await until(lambda: batch.await_count > 1, "they are renewed", patience=FOR_EVER)
        assert ([renewal.hold.seconds for renewal in batch.await_args.args[0]], alone.await_count) == ([30, 60], 0)


@pytest.mark.parametrize("wait", [None, FOR_EVER], ids=["at once", "waiting without a driver"])
async def test_a_name_is_enough(cluster, client, subject, method, wait):
    name = berth.pod("a", namespace="ns") if method == "hold" else "ns/g"
    async with getattr(client, method)(name, wait=wait) as held:
        await held.bind()
    assert outcome(cluster) == ("n1", 0)


async def test_a_wait_without_a_driver_outlasts_the_deadline_of_one_call(cluster, client, subject, method, monkeypatch):
    name = "plan" if method == "hold" else "reserve_group"
    reserve = getattr(client, name)
    # A hold asks again after a deadline, so the outage must outlast several calls.
    errors = [berth.BerthError(grpc.StatusCode.DEADLINE_EXCEEDED, "the server is away")] * 6

    async def away(*args, **kwargs):
        if errors:
            raise errors.pop()
        return await reserve(*args, **kwargs)

    monkeypatch.setattr(client, name, away)
    monkeypatch.setattr(grants, "_POLL_SECONDS", 0.01)
    async with getattr(client, method)(subject, wait=FOR_EVER) as held:
        await held.bind()
    assert (outcome(cluster), errors) == (("n1", 0), [])


async def test_a_throttled_bind_is_repeated(cluster, client, subject, method, monkeypatch):
    bind, errors = EmbeddedStore.bind, [ThrottledError("busy", retry_after=0)]

    async def throttled(*args, **kwargs):
        if errors:
            raise errors.pop()
        await bind(*args, **kwargs)

    monkeypatch.setattr(EmbeddedStore, "bind", throttled)
    async with getattr(client, method)(subject) as held:
        assert not getattr(await held.bind(), "failed", 0)
    assert (outcome(cluster), errors) == (("n1", 0), [])


async def test_only_a_single_item_passes_its_place_on(cluster, client, subject, method):
    real = cluster.create(pod_json("real"))
    async with getattr(client, method)(subject) as held:
        with pytest.raises(berth.BerthError, match="PodGroup") if method == "hold_group" else nullcontext():
            await held.transfer("pod/ns/real")
        await held.bind()
    assert (cluster.get(real)["spec"].get("nodeName") == "n1") == (method == "hold") == (outcome(cluster) == ("", 0))


async def test_it_waits_in_line(method):
    mine = {"labels": {"berth.dev/placed-by": "me"}}
    things = [pod_json("a", **mine)] if method == "hold" else [pod_group(), *(member_pod(n, **mine) for n in "ab")]
    with Cluster(driver=True) as cluster:
        subject = berth.ref([cluster.create(thing) for thing in things][-1])
        async with berth.Client(cluster.target) as client:
            with pytest.raises(NotPlacedError):
                await getattr(client, method)(subject, wait=0.1).__aenter__()
            client.plan = client.reserve_group = None  # it must not poll
            asyncio.get_running_loop().call_later(0.05, cluster.add_node, "n1")
            async with getattr(client, method)(subject, wait=FOR_EVER) as held:
                await held.bind()
        assert outcome(cluster) == ("n1", 0)


def test_the_blocking_client(cluster, subject, method):
    hold = getattr(cluster.client, method)
    with hold(subject) as held:
        assert held.candidate.name == "n1"
    assert outcome(cluster) == ("", 0)

    def prepare(held):
        for _ in range(100 * FOR_EVER):
            held.check()
            time.sleep(0.01)

    with hold(subject) as held:
        cluster.delete(NODE)
        with pytest.raises(NotFoundError, match="is gone"):
            prepare(held)

    cluster.add_node("n2")
    with hold(subject) as held:
        held.bind()
    assert outcome(cluster) == ("n2", 0)


@pytest.mark.parametrize("step", ["preparing", "waiting"])
def test_closing_a_blocking_client_ends_the_hold_of_another_thread(cluster, subject, method, step):
    if step == "waiting":
        cluster.delete(NODE)

    def work():
        with getattr(client, method)(subject, wait=math.inf) as held:
            while True:
                held.check()
                time.sleep(0.01)

    with ThreadPoolExecutor() as threads:
        with berth.SyncClient(cluster.target) as client:
            holder = threads.submit(work)
            while not client._client._holds or (step == "preparing" and not client._client.renewer._states):
                time.sleep(0.005)
        error = holder.exception(FOR_EVER)
    want_cause = "Released" if step == "preparing" else ""
    assert (error.code, error.cause, error.passing) == (grpc.StatusCode.CANCELLED, want_cause, False)
    assert outcome(cluster) == ("", 0)


async def test_a_block_may_close_its_own_client(cluster, client, subject, method):
    async with getattr(client, method)(subject) as held:
        await client.close()
        assert outcome(cluster) == ("", 0)
        with pytest.raises(berth.BerthError, match="closed"):
            await held.bind()


async def test_a_refused_hold_leaves_another_one_of_its_owner_alone(cluster, client, subject, method):
    async with getattr(client, method)(subject) as held:
        with pytest.raises(berth.errors.InvalidArgumentError):
            await getattr(client, method)(subject, hold=1000, wait=FOR_EVER).__aenter__()
        await held.bind()
    assert outcome(cluster) == ("n1", 0)


async def test_a_passing_failure_in_a_batch_only_waits_for_the_next_batch(cluster, client, subject, method):
    alone = client.renew_reservation = AsyncMock()
    async with getattr(client, method)(subject) as held:
        unknown = Failure(code=grpc.StatusCode.UNAVAILABLE.value[0], reason="ACCESS_UNKNOWN")
        answer = RenewReservationsResponse(failures={held.reservation.id: unknown})
        batch = client.renew_reservations = AsyncMock(return_value=answer)
        await until(lambda: batch.await_count > 2, "the renewal is repeated", patience=FOR_EVER)
        await held.bind()
    assert (outcome(cluster), alone.await_count) == (("n1", 0), 0)
