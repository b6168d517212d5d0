"""The example controller, on a real service. The test node runs it in a Pod."""

import asyncio

import pytest
from aiohttp import test_utils, web
from kubernetes_asyncio.client import ApiClient, Configuration

import berth
from examples import placing_controller
from examples.placing_controller import pending, place
from testkit.rpc.wire import wire


def stored(name):
    metadata = {"namespace": "ns", "name": name, "uid": f"ns/{name}", "resourceVersion": "1"}
    return {"kind": "Run", "metadata": metadata, "spec": {}}


@pytest.fixture
async def served(tmp_path):
    async with wire(tmp_path) as running, berth.Client(str(running.server.addresses[0])) as client:
        yield running.harness, client


async def test_it_fills_the_candidates_in_order(served):
    harness, client = served
    for name in "ab":
        await place(client, stored(name))
    assert harness.placements() == {"ns/a": "ns/p1", "ns/b": "ns/p2"}


async def test_the_next_pass_chooses_again_if_the_candidate_fails(served, capsys):
    harness, client = served

    async def prepare(_):
        await harness.set_ready("p1", "False")
        harness.pump()

    for name in "aab":
        await place(client, stored(name), prepare)
    assert harness.placements() == {"ns/a": "ns/p2"}
    assert "b: waits: 0/2 runtime pods" in capsys.readouterr().out


async def test_a_failed_preparation_releases_the_capacity(served):
    harness, client = served

    async def prepare(_):
        raise OSError("disk full")

    with pytest.raises(OSError, match="disk full"):
        await place(client, stored("a"), prepare)
    assert (harness.reservations, harness.placements()) == ([], {})


@pytest.mark.one_in(3)
@pytest.mark.parametrize("resource", ["pods", "runs"])
@pytest.mark.parametrize("fault", ["429", "500", "closed", "silent"])
async def test_a_failed_list_waits_for_the_next_pass(resource, fault, monkeypatch, capsys):
    """An exception would end the controller, and release every place that it holds."""
    faults = {resource: fault}

    async def answer(request):
        listed = request.path.rpartition("/")[2]
        match faults.get(listed):
            case None:
                return web.json_response({"items": [stored("a")] if listed == "runs" else []})
            case "closed":
                request.transport.abort()
            case "429" | "500":
                return web.Response(status=int(fault))
        return await asyncio.Future()

    async with test_utils.RawTestServer(answer) as server, ApiClient(Configuration(str(server.make_url("")))) as api:
        with monkeypatch.context() as patch:
            if fault == "silent":
                patch.setattr(placing_controller, "LIST_SECONDS", 0.05)
            assert await pending(api, "ns") == []
        assert "cannot list" in capsys.readouterr().out
        faults.clear()
        assert await pending(api, "ns") == [stored("a")]
