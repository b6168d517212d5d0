"""The layout of the map, the nesting of lines, and the cache."""

import asyncio

import pytest

from berth.cli.connection.session import Session
from berth.cli.connection.settings import Settings
from berth.cli.output.lines import Count, Line, bullets, indented
from berth.ui import cluster_map, labels
from berth.ui.cluster_map import Domain, Inventory, Tile, map_of
from berth.ui.outline import Block, outline
from berth.ui.source import Source
from berth.v1 import inspection_service_pb2 as pb
from berth.v1 import resources_pb2 as resources_pb


@pytest.mark.parametrize(
    ("used", "want"),
    [
        pytest.param((4, 4), True, id="a Node's worth in halves"),
        pytest.param((6, 6, 6, 6), True, id="in quarters"),
        pytest.param((6, 6, 6), False, id="less than a Node is free"),
        pytest.param((0, 8), False, id="an empty Node"),
        pytest.param((3, 4), False, id="more than half of a Node"),
        pytest.param((8, 8), False, id="full"),
        pytest.param((), False, id="no Nodes"),
    ],
)
def test_fragmented(used, want):
    unavailable = Tile("off", "", 8, 0, unavailable="Cordoned")
    assert Domain("r", [unavailable, *(Tile("n", "", 8, each) for each in used)]).is_fragmented == want


def gpu_node_summary(name, used=0):
    use = {"gpu": pb.ResourceUse(capacity=8, used=used)}
    return pb.CandidateSummary(candidate={"name": name, "uid": name}, node=name, available=True, resources=use)


@pytest.mark.parametrize(
    ("state", "amount", "want"),
    [("HELD", 2, (3, 2, 3)), ("STANDING", 2, (5, 2, 1)), ("STANDING", 8, (5, 3, 0))],
)
def test_reserved_capacity_is_counted_once(state, amount, want):
    held = resources_pb.Reservation(
        candidate={"uid": "n"}, requests={"gpu": amount}, state=f"RESERVATION_STATE_{state}"
    )
    (tile,) = map_of(Inventory("Pod", [gpu_node_summary("n", used=5)], [held])).whole.tiles
    assert (tile.used, tile.reserved, tile.free) == want


def test_pages_hold_every_domain_once():
    names = [f"n{number:04}" for number in range(cluster_map.MAX_DOMAINS + 1)]
    pages = map_of(
        Inventory("Pod", list(map(gpu_node_summary, names)), labels={each: {"k": each} for each in names}), by="k"
    ).pages()
    assert [[domain.value for domain in page] for page in pages] == [names[:-1], names[-1:]]


def test_lines_are_nested_by_their_depth_and_not_by_their_text():
    count = Count(12, "Full", "x: 1  y")
    rows = indented([Line("12  Full", counted=count), "3  Stale"])
    lines = ["a", *rows, "", Line("b", "remedy"), *indented(["  c", *bullets(["- d"])])]
    assert outline(lines) == [
        Block("a", [Block("3  Stale")], [count]),
        Block("b", [Block("  c", [Block("- d")])], role="remedy"),
    ]


class Server:
    """A fake client with a virtual clock. Each read takes a second."""

    def __init__(self, objects=100_000):
        self.now, self.reads, self.objects, self.nodes = 0.0, 0, objects, ["a"]
        self.source = Source(Session(Settings(), 60), self, clock=lambda: self.now)

    async def server_info(self):
        return pb.GetServerInfoResponse(views=[{"objects": self.objects}])

    async def ask(self):
        self.now, self.reads = self.now + 1, self.reads + 1
        return self.reads

    async def list_candidates(self, *, page_token, **_):
        """Each page has one Node."""
        number = int(page_token or 0)
        if not number:
            await self.ask()
        node = {"candidate": {"name": self.nodes[number]}, "labels": {"k": "v"}}
        following = str(number + 1) if number + 1 < len(self.nodes) else ""
        return pb.ListCandidatesResponse(candidates=[node], next_page_token=following)


@pytest.mark.parametrize(("objects", "pause"), [(100_000, 30), (5_000, 10), (10, 2)])
async def test_a_slow_read_of_a_large_cluster_is_repeated_less_often(objects, pause):
    server = Server(objects)
    await server.source.info()
    readings = await asyncio.gather(*(server.source.read("page", server.ask) for _ in range(3)))
    assert [each.value for each in readings] == [1, 1, 1]
    server.now += pause - 0.1
    assert (await server.source.read("page", server.ask)).value == 1
    server.now += 0.2
    assert (await server.source.read("page", server.ask)).value == 2


async def test_a_failed_read_is_not_kept():
    server = Server()

    async def fail():
        raise OSError

    with pytest.raises(OSError):  # noqa: PT011
        await server.source.read("page", fail)
    assert (await server.source.read("page", server.ask)).value == 1


async def test_labels_are_read_again_for_a_new_node_after_a_pause():
    server = Server()
    assert (await labels.node_labels(server.source)).by_node == {"a": {"k": "v"}}
    server.nodes.append("b")
    assert list((await labels.node_labels(server.source, ["b"])).by_node) == ["a"]
    server.now += 201
    assert list((await labels.node_labels(server.source, ["a"])).by_node) == ["a"]
    assert list((await labels.node_labels(server.source, ["b"])).by_node) == ["a", "b"]


@pytest.mark.parametrize(
    ("pattern", "want"),
    [
        pytest.param("worker-{}", "worker-1", id="short"),
        pytest.param("ip-10-120-134-20{}.eu-west-1.compute.internal", "ip-10-120-134-201", id="domain"),
        pytest.param("gke-production-default-pool-5f6d7c8b-x9z{}", "…l-5f6d7c8b-x9z1", id="end"),
        pytest.param("pool{}-of-the-production-cluster", "pool1-of…cluster", id="start"),
        pytest.param("production-rack{}-of-the-main-cluster", "…1-of-the-main-cluster", id="middle"),
    ],
)
def test_a_tile_keeps_the_part_of_its_name_that_differs(pattern, want):
    names = map_of(Inventory("Pod", [gpu_node_summary(pattern.format(number)) for number in (1, 2)])).short_names()
    assert names[pattern.format(1)] == want


def test_a_tile_has_the_taints_that_keep_pods_away():
    tainted = gpu_node_summary("n")
    tainted.taints.extend(["a=b:NoSchedule", "spot:PreferNoSchedule", "c:NoExecute"])
    assert map_of(Inventory("Pod", [tainted])).whole.tiles[0].taints == ["a=b:NoSchedule", "c:NoExecute"]
