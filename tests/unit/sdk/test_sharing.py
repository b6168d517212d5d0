"""Several blocks, tasks and event loops use one client."""

import asyncio
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

import berth
from berth.testing import Cluster
from testkit.paths import QUICKSTART

RUN = "data/train-vision-1"


@pytest.fixture(scope="module")
def target():
    with Cluster(QUICKSTART) as cluster:
        yield cluster.target


@pytest.fixture(params=[berth.Client, berth.StreamClient, pytest.param(berth.OfflineClient, marks=pytest.mark.costly)])
def client(request, target):
    return request.param(QUICKSTART if request.param is berth.OfflineClient else target)


async def ask(client):
    async with client:
        return (await client.score(RUN)).chosen.name


async def hold(client):
    async with client.hold(RUN):
        pass


async def watch(client):
    await anext(client.watch_queue_stats())


async def assert_closed(client):
    with pytest.raises(RuntimeError, match="not open"):
        await client.score(RUN)


async def test_an_inner_block_leaves_the_hold_of_the_outer_one_alone(client):
    async with client, client.hold(RUN) as held:
        await ask(client)
        await asyncio.gather(ask(client), ask(client))
        [reservation] = (await client.list_reservations()).reservations
        assert (reservation.id, held.lost) == (held.reservation.id, None)
    await assert_closed(client)


async def test_the_last_of_concurrent_blocks_closes_the_client(client):
    async def ask_after(turns):
        for _ in range(turns):
            await asyncio.sleep(0)
        return await ask(client)

    assert all(await asyncio.gather(*map(ask_after, range(5))))
    await assert_closed(client)


async def test_a_block_that_begins_while_the_client_closes_opens_it_again(client):
    """The close takes a while, because it releases a hold."""
    async with client:
        holding = client.hold(RUN)
        await holding.__aenter__()
        asking = asyncio.create_task(ask(client))
    assert await asking
    await holding.__aexit__(None, None, None)


async def test_close_ends_all_blocks(client):
    async with client, client:
        await client.close()
        await assert_closed(client)
    assert await ask(client)
    await assert_closed(client)


@pytest.mark.parametrize(
    "use", [lambda client: client.score(RUN), hold, watch, ask], ids=["call", "hold", "stream", "block"]
)
async def test_another_event_loop_is_refused_and_harms_nothing(client, use):
    async with client:
        await client.score(RUN)
        with pytest.raises(RuntimeError, match="another event loop"):
            await asyncio.to_thread(asyncio.run, use(client))
        await hold(client)
    await assert_closed(client)


async def test_another_event_loop_is_also_refused_while_the_client_opens(target):
    may_open = asyncio.Event()

    class SlowClient(berth.Client):
        async def _open(self):
            await may_open.wait()
            await super()._open()

    client = SlowClient(target)
    asking = asyncio.create_task(ask(client))
    await asyncio.sleep(0)
    with pytest.raises(RuntimeError, match="another event loop"):
        await asyncio.to_thread(asyncio.run, asyncio.wait_for(ask(client), 5))
    may_open.set()
    assert await asking


@pytest.mark.parametrize("first", [ask, berth.Client.__aenter__], ids=["closed", "left open"])
def test_a_client_moves_on_from_an_event_loop_that_has_ended(target, first):
    client = berth.Client(target)
    asyncio.run(first(client))
    assert asyncio.run(ask(client))
    asyncio.run(assert_closed(client))


def test_the_blocks_of_a_blocking_client_share_it_too(target):
    client = berth.SyncClient(target)
    with client, client.hold(RUN) as held:
        with client:
            client.score(RUN)
        held.check()
    with pytest.raises(RuntimeError, match="not open"):
        client.score(RUN)


async def test_an_opened_client_outlasts_blocks_until_it_is_closed(client):
    await asyncio.gather(client.open(), client.open())
    await ask(client)
    await asyncio.create_task(hold(client))
    await client.close()
    await assert_closed(client)
    await ask(client)
    await assert_closed(client)


async def test_a_client_that_is_opened_again_outlasts_the_block_from_before(client):
    async with client:
        await client.close()
        await client.open()
    await hold(client)
    await client.close()


def client_threads():
    return sum(thread.name == "berth client" for thread in threading.enumerate())


def test_many_threads_open_a_blocking_client_once(target):
    def request(_):
        client.open()
        return client.score(RUN).chosen.name

    client = berth.SyncClient(target)
    before = client_threads()
    with ThreadPoolExecutor(8) as pool:
        assert all(pool.map(request, range(16)))
    with client:
        assert client_threads() == before + 1
    client.server_info()
    client.close()
    assert client_threads() == before
    with client:
        pass
    with pytest.raises(RuntimeError, match="call `open`"):
        client.server_info()


def test_opening_needs_no_server(tmp_path):
    client = berth.SyncClient(f"unix://{tmp_path}/none")
    client.open()
    client.close()


FORKING_SERVER = """
import os, sys, berth
client = berth.SyncClient(sys.argv[1])
if child := os.fork():
    sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
client.open()
print(client.score(sys.argv[2]).chosen.name)
"""


@pytest.mark.costly
def test_a_worker_opens_the_client_after_the_fork_and_ends_without_close(target):
    command = [sys.executable, "-c", FORKING_SERVER, target, RUN]
    done = subprocess.run(command, capture_output=True, text=True, check=True)  # noqa: S603 - our own program
    assert (done.stdout[:4], done.stderr) == ("gpu-", "")


def enter_async_client(target):
    asyncio.run(ask(berth.Client(target)))


def enter_sync_client(target):
    with berth.SyncClient(target) as client:
        client.server_info()


@pytest.mark.parametrize(
    ("use", "patched", "want_refused"),
    [
        pytest.param(enter_sync_client, {"threading"}, True, id="blocking, threads"),
        pytest.param(enter_sync_client, {"select", "selectors", "socket"}, True, id="blocking, selectors"),
        pytest.param(enter_sync_client, {"socket"}, False, id="blocking, only sockets"),
        pytest.param(enter_sync_client, {"select"}, False, id="blocking, only select"),
        pytest.param(enter_async_client, {"threading"}, True, id="async, threads"),
        pytest.param(enter_async_client, {"select", "selectors", "socket"}, False, id="async, real threads"),
        pytest.param(lambda _: Cluster().__enter__(), {"threading"}, True, id="a test's cluster"),
    ],
)
def test_what_would_hang_under_gevent_is_refused(target, use, patched, want_refused, monkeypatch):
    monkeypatch.setitem(sys.modules, "gevent.monkey", SimpleNamespace(is_module_patched=patched.__contains__))
    with pytest.raises(RuntimeError, match="gevent") if want_refused else nullcontext():
        use(target)
