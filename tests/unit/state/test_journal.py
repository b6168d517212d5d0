"""The undo log is bounded in bytes too, whichever large object is rewritten."""

import json
import tracemalloc
from random import Random

import pytest

from berth_server.api.ports import EventType, WatchEvent
from berth_server.state import journal
from berth_server.state.journal import Journal, Table
from testkit.builders import metadata, run
from testkit.groups.group_objects import stage
from testkit.pods import node_json, pod_json

LIMIT = 200_000


def labels(version):
    return {f"label-{number}": f"{version:060}" for number in range(200)}


def workflow(version):
    steps = [{"name": f"step-{number}-{version}"} for number in range(500)]
    return {"kind": "WorkflowRun", "metadata": metadata("a", "ns", "a", 1), "status": {"jobs": {"j": {"steps": steps}}}}


def resource_slice(version):
    devices = [{"name": f"gpu-{n}", "attributes": {"id": {"string": f"{version:064}"}}} for n in range(128)]
    spec = {"driver": "d", "nodeName": "n", "pool": {"name": "p", "resourceSliceCount": 1}, "devices": devices}
    head = {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice"}
    return head | {"metadata": metadata("a", "", "a", 1), "spec": spec}


LARGE = {
    "a WorkflowRun with one job": workflow,
    "a ResourceSlice": resource_slice,
    "the labels of a Node": lambda version: node_json(labels=labels(version)),
    "the labels of a Pod": lambda version: pod_json("a", labels=labels(version)),
    "the message of a Run": lambda version: run("a", status={"message": f"{version:030000}"}),
    "its conditions": lambda version: run("a", status={"conditions": [{"type": "A", "message": f"{version:030000}"}]}),
}


@pytest.mark.costly
@pytest.mark.parametrize("build", LARGE.values(), ids=LARGE)
async def test_the_old_versions_of_a_large_object_take_bounded_memory(monkeypatch, build):
    monkeypatch.setattr(journal, "MAX_LARGE_BYTES", LIMIT)
    berth = await stage()
    kind = next(name for name in berth.kinds.followed if name.partition(".")[0] == build(0)["kind"])
    tracemalloc.start()
    try:
        for version in range(1, 60):
            thing = build(version)
            thing["metadata"]["resourceVersion"] = str(version)
            decoded = berth.kinds.decoder.decode(kind, json.dumps(thing).encode())
            berth.service.ingest.apply(WatchEvent(EventType.MODIFIED, kind, version, decoded))
        log = berth.service.state.journal
        assert log.horizon > 0
        with_log, _ = tracemalloc.get_traced_memory()
        log.clear()
        without_log, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert with_log - without_log < 2 * LIMIT


@pytest.mark.parametrize(("kind", "build"), [("Pod", pod_json), ("Run", run)])
async def test_labels_that_do_not_change_cost_no_history(monkeypatch, kind, build):
    monkeypatch.setattr(journal, "MAX_LARGE_BYTES", LIMIT)
    berth = await stage(build("a", labels=labels(1)))
    for phase in ("Running", "Pending") * 10:
        await berth.set_status(kind, "a", phase=phase)
        berth.pump()
    log = berth.service.state.journal
    assert (len(log) > 20, log.horizon) == (True, 0)


@pytest.mark.parametrize("seed", range(5))
def test_it_keeps_the_newest_entries_that_fit_both_limits(monkeypatch, seed):
    monkeypatch.setattr(journal, "MAX_LARGE_BYTES", LIMIT)
    random = Random(seed)
    log = Journal(20)
    sizes = []
    for generation in range(300):
        sizes.append(random.choices([0, 100, 45_000, 2 * LIMIT], [10, 20, 8, 1])[0])
        log.record((generation, Table.RELATED, "key", bytes(sizes[-1])))

        kept = sizes[-len(log) :]
        large = [size for size in kept if size > 100]
        assert [entry[0] for entry in log] == list(range(generation + 1 - len(kept), generation + 1))
        assert sum(large) <= LIMIT or len(large) == 1
        assert log.horizon == (0 if len(log) == len(sizes) else log[0][0] + 1)
        if len(log) < min(len(sizes), 20):
            assert sum(large) + sizes[-len(log) - 1] > LIMIT
