"""Behavior specific to SyncClient: opening, closing, iterating over lists, and parity with Client."""

import asyncio
import copy
import inspect
import pickle
import threading
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
import pytest

import berth
from berth import listing
from berth.client import connections
from testkit.fakes.scripted_server import ScriptedServer
from testkit.rpc.rig import Rig, serving, socket_in


@pytest.fixture
async def rig(tmp_path: Path) -> AsyncIterator[Rig]:
    """A server on a unix socket."""
    async with serving(socket_in(tmp_path)) as running:
        yield running


def test_has_every_method_of_the_other() -> None:
    """Fails if a method or parameter is added to only one of the two clients."""
    here, there = _methods(berth.SyncClient), _methods(berth.Client)
    assert here.keys() - {"ask", "each"} == there.keys()
    for name, method in there.items():
        assert inspect.signature(here[name]).parameters.keys() == inspect.signature(method).parameters.keys(), name


def _methods(client: type) -> dict[str, Callable[..., Any]]:
    return {name: each for name, each in inspect.getmembers(client, inspect.isfunction) if name[0] != "_"}


async def test_goes_through_lists_and_asks_what_is_no_method(rig: Rig) -> None:
    """`each` and `ask` run any function that takes the async client."""

    def use() -> tuple[list[str], str]:
        with berth.SyncClient(str(rig.server.addresses[0])) as client:
            rows = client.each(listing.candidates, namespace="a")
            return [row.candidate.name for row in rows], client.ask(berth.Client.server_info).version

    assert await asyncio.to_thread(use) == (["py-1", "py-2"], "0.1.0")


async def test_a_loop_over_a_list_may_be_left(rig: Rig) -> None:
    """The fake always returns a next page token."""

    def use() -> str:
        with berth.SyncClient(str(rig.server.addresses[0])) as client:
            for row in client.each(listing.runs):
                return row.key.name
        return ""

    assert await asyncio.to_thread(use) == "train"


async def test_leaves_no_thread(rig: Rig) -> None:
    """Closing twice is harmless. Using a closed client raises an error that explains how to open it."""

    def use() -> None:
        client = berth.SyncClient(str(rig.server.addresses[0]))
        with pytest.raises(RuntimeError, match="use it inside `with`"):
            client.server_info()
        with client:
            assert "berth client" in {each.name for each in threading.enumerate()}
            client.server_info()
            client.close()
        client.close()
        with pytest.raises(RuntimeError, match="use it inside `with`"):
            client.server_info()

    await asyncio.to_thread(use)
    assert "berth client" not in {each.name for each in threading.enumerate()}


def pickled(client):
    return pickle.loads(pickle.dumps(client))  # noqa: S301 - the test's own bytes


@pytest.mark.parametrize("duplicate", [copy.deepcopy, pickled])
async def test_a_client_that_was_never_opened_can_be_sent_to_a_worker(rig: Rig, duplicate) -> None:
    def use() -> str:
        with duplicate(berth.SyncClient(str(rig.server.addresses[0]))) as client, client:
            return client.score("train").chosen.name

    assert await asyncio.to_thread(use) == "py-1"


async def test_closing_ends_calls_of_other_threads(rig: Rig) -> None:
    """They get the same error as with the async client."""
    rig.service.gate = asyncio.Event()
    client = await asyncio.to_thread(berth.SyncClient(str(rig.server.addresses[0])).__enter__)
    call = asyncio.create_task(asyncio.to_thread(client.score, "train"))
    await rig.service.entered.wait()
    await asyncio.to_thread(client.close)
    with pytest.raises(berth.BerthError, match="the client was closed") as caught:
        await call
    assert caught.value.code is grpc.StatusCode.CANCELLED


def test_a_deadline_reaches_the_calls_of_its_own_thread_only(monkeypatch) -> None:
    def ask_in_another_thread():
        with ThreadPoolExecutor(1) as pool:
            pool.submit(client.server_info).result()

    server = ScriptedServer()
    monkeypatch.setattr(connections, "open_channel", server.open_channel)
    with berth.SyncClient("berth:1", deadline=6000) as client:
        with berth.deadline(2000):
            client.server_info()
            ask_in_another_thread()
        client.server_info()
    assert [round(call.timeout, -3) for call in server.calls] == [2000, 6000, 6000]
