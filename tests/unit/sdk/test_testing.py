"""`berth.testing`, and every example of the SDK's page run against it."""

import json
import re
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest

import berth
from berth.channel import DEFAULT_TARGET, SERVICE_CONFIG
from berth.embedded import EmbeddedError
from berth.testing import Cluster
from testkit.e2e.process import serving
from testkit.files.markdown import examples
from testkit.groups.group_objects import RACK, member_pod, pod_group
from testkit.paths import QUICKSTART, ROOT

RUN = {"kind": "Run", "metadata": {"name": "a"}, "spec": {"runtime": "py"}}
*PROGRAMS, TEST = examples("reference/sdk", "python")


def python(*arguments: str, folder: Path) -> str:
    """Run a fresh interpreter, so that a missing import in an example fails."""
    command = [sys.executable, *arguments]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)  # noqa: S603 - our own page
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.costly
def test_the_programs_of_the_page_work(tmp_path: Path) -> None:
    """The programs run as written, except for the address."""
    wants = [
        "gpu-",
        "pretrain-giant 0/4 runtime pods",
        "loading a model on worker-",
        "UNKNOWN_ITEM no-such-run",
        "3\n",
        "True\n",
    ]
    simulations = examples("tasks/simulate", "python")
    outputs = []
    for programs, driver in ((PROGRAMS, False), (simulations, True)):
        with Cluster(QUICKSTART, driver=driver) as cluster:
            outputs += [
                python("-c", each.replace(DEFAULT_TARGET, cluster.target), folder=tmp_path) for each in programs
            ]
    for output, want in zip(outputs, wants, strict=True):
        assert want in output


@pytest.mark.slow
def test_the_fixture_works_in_another_project(tmp_path: Path) -> None:
    """Runs the documented test, and a test without a marker."""
    plain = "\ndef test_empty(berth_cluster):\n    assert not berth_cluster.client.list_runs().runs\n"
    (tmp_path / "conftest.py").write_text('pytest_plugins = ["berth.testing.plugin"]', encoding="utf-8")
    (tmp_path / "test_theirs.py").write_text(TEST + plain, encoding="utf-8")
    assert "2 passed" in python("-m", "pytest", "-q", "--strict-markers", folder=tmp_path)


def test_the_published_service_config_is_the_one_in_use() -> None:
    """Clients in other languages retry as the SDK does."""
    assert json.loads((ROOT / "docs" / "reference" / "service-config.json").read_bytes()) == SERVICE_CONFIG


def test_each_change_is_visible_when_it_returns() -> None:
    with Cluster() as cluster:
        pod = cluster.add_runtime_pod("p", runtime="py", capacity={"runs": 1})
        first = cluster.create(RUN)
        cluster.client.bind(cluster.client.plan(berth.ref(first)).reserved.id)
        assert cluster.client.explain(RUN).reason == "InsufficientCapacity"
        cluster.patch_status(first, {"phase": "Succeeded"})
        assert cluster.client.explain(RUN).reason == "Fits"
        cluster.delete(pod)
        assert cluster.client.explain(RUN).reason == "NoRuntimePods"


THREE = {"reservations": {"maxPerCaller": 3, "maxPercentOfPool": 100}}


@pytest.mark.parametrize(
    ("options", "want_granted", "want_log"),
    [
        pytest.param({}, 8, "", id="no limits"),
        pytest.param({"config": THREE}, 8, "limits=True", id="a configuration alone"),
        pytest.param({"limits": True}, 2, "", id="the default limits"),
        pytest.param({"limits": True, "config": THREE}, 3, "", id="the limits of a configuration"),
    ],
)
def test_the_limits_on_reservations(options, want_granted, want_log, caplog):
    refusals = []
    with Cluster(**options) as cluster:
        cluster.add_runtime_pod("p", runtime="py", capacity={"runs": 8})
        for number in range(8):
            stored = cluster.create(RUN | {"metadata": {"name": f"r{number}"}})
            try:
                cluster.client.plan(berth.ref(stored))
            except berth.BerthError as error:
                refusals.append((error.reason, error.retry_after, error.try_later))
    assert refusals == [("TOO_MANY_HELD", 1, True)] * (8 - want_granted)
    # An old grpcio reports harmless wake-ups through asyncio's logger when two event loops use it.
    log = "".join(message for message in caplog.messages if "PollerCompletionQueue" not in message)
    assert want_log in log
    assert bool(log) == bool(want_log)


def test_a_runtime_pod_can_have_labels():
    with Cluster() as cluster:
        pod = cluster.add_runtime_pod("p", runtime="py", labels={"zone": "a"})
    assert pod["metadata"]["labels"] == {"runtime": "py", "zone": "a"}


async def test_an_async_client_can_call_it() -> None:
    """The server does not need the test's event loop."""
    pod = {"kind": "Pod", "spec": {"containers": [{"resources": {"requests": {"cpu": "6"}}}]}}
    with Cluster() as cluster:
        cluster.add_node("small")
        cluster.add_node("large", capacity={"cpu": 8})
        async with berth.Client(cluster.target) as client:
            assert [row.candidate.name for row in (await client.score(pod)).rows] == ["large"]


@pytest.mark.parametrize(
    ("manifest", "want"),
    [
        pytest.param({"kind": "Run"}, "needs kind and metadata.name", id="no-name"),
        pytest.param({**RUN, "kind": "Rnu"}, "does not read Rnu", id="unknown-kind"),
        pytest.param({**RUN, "status": 7}, "status", id="malformed"),
        pytest.param(RUN, "Run default/a already exists", id="twice"),
    ],
)
def test_a_wrong_object_is_refused(manifest: dict[str, Any], want: str) -> None:
    with Cluster() as cluster:
        cluster.create(RUN)
        with pytest.raises(ValueError, match=want):
            cluster.create(manifest)


def manifest_of(kind, api="v1", **fields):
    return {"apiVersion": api, "kind": kind, "metadata": {"name": "x"}, **fields}


def pod_with(**spec):
    return manifest_of("Pod", spec={"containers": [{"name": "c", "resources": {"limits": {"cpu": "1"}}}], **spec})


HIGH = manifest_of("PriorityClass", "scheduling.k8s.io/v1", value=7, preemptionPolicy="Never")
LIMITS = manifest_of("LimitRange", spec={"limits": [{"type": "Container", "defaultRequest": {"memory": "3Gi"}}]})
SANDBOX = manifest_of("RuntimeClass", "node.k8s.io/v1", overhead={"podFixed": {"cpu": "1"}})


@pytest.mark.parametrize(
    ("objects", "want"),
    [
        pytest.param([HIGH, pod_with(priorityClassName="x")], '"priority": 7', id="class"),
        pytest.param([HIGH | {"globalDefault": True}, pod_with()], '"priority": 7', id="default class"),
        pytest.param(
            [HIGH | {"globalDefault": True}, pod_group("g") | {"metadata": {"name": "g"}}], '"priority": 7', id="group"
        ),
        pytest.param([LIMITS, pod_with()], "3Gi", id="LimitRange"),
        pytest.param([SANDBOX, pod_with(runtimeClassName="x")], "overhead", id="RuntimeClass"),
        pytest.param([manifest_of("Node", status={"capacity": {"cpu": "1"}})], "allocatable", id="Node"),
        pytest.param([manifest_of("Workload", "scheduling.k8s.io/v1beta1", spec={})], "Workload", id="Workload"),
        pytest.param([manifest_of("Deployment", "apps/v1", spec={})], "Deployment", id="Deployment"),
    ],
)
def test_a_created_object_equals_that_of_a_file(tmp_path, objects, want):
    path = tmp_path / "cluster.json"
    path.write_text(json.dumps(objects))
    with Cluster(path) as loaded, Cluster() as empty:
        *_, created = map(empty.create, objects)
        assert created | {"metadata": None} == loaded.get(created) | {"metadata": None}
        empty.delete(created)
    assert want in json.dumps(created)


def test_no_thread_is_left() -> None:
    """No thread remains after the block ends, or after a failed start."""
    with Cluster(driver=True):
        pass
    with pytest.raises(EmbeddedError, match="No such file"), Cluster("none.yaml"):
        pass
    assert not {"berth server", "berth client"} & {each.name for each in threading.enumerate()}


@pytest.mark.costly
def test_no_call_waits_for_a_backoff() -> None:
    """A group in error is always in backoff. Each new member of a waiting gang doubles its backoff."""
    with Cluster(driver=True) as cluster:
        for name in ("n1", "n2"):
            cluster.add_node(name, labels={RACK: name})
        cluster.create(pod_group("split", key=RACK))
        for name, node in (("a", "n1"), ("b", "n2"), ("c", "")):
            cluster.create(member_pod(name, "split", on=node))
        cluster.create(pod_group("large", 12))
        members = [cluster.create(member_pod(f"m{number}", "large", cpu="8")) for number in range(24)]
        cluster.add_node("n3", capacity={"cpu": 96})
        assert cluster.get(members[0])["spec"]["nodeName"] == "n3"


def example_clusters():
    """Yield the examples that have a candidate to place something on."""
    for path in sorted((ROOT / "examples").rglob("*.yaml")):
        if re.search(r"\bkind: Node\b|kruntimes.io/RuntimedReady", path.read_text()):
            # This one differs at once if the start omits the standing reservations.
            marks = () if path.name == "large-pod.yaml" else pytest.mark.costly
            yield pytest.param(path, id=str(path.relative_to(ROOT / "examples")), marks=marks)


def placements(client: berth.SyncClient) -> dict[tuple[str, str, str], str]:
    """Return the candidate of each Pod and Run, once the scheduling loop has tried them all."""
    for stats in client.watch_queue_stats(interval=0.1):
        waiting_for_claims = [each for each in client.each(berth.listing.reservations) if each.waiting_for]
        if not stats.items["active"] and stats.items["in_flight"] == len(waiting_for_claims):
            break
    bound = {
        (kind, row.key.namespace, row.key.name): row.assigned.name
        for kind, rows in (("Pod", berth.listing.pods), ("Run", berth.listing.runs))
        for row in client.each(rows)
    }
    return bound | {
        (each.kind, each.item.namespace, each.item.name): each.candidate.name for each in waiting_for_claims
    }


@pytest.mark.timeout(60)
@pytest.mark.parametrize("path", list(example_clusters()))
def test_the_test_cluster_places_as_the_server_does(path: Path) -> None:
    """`Cluster` runs `berth.embedded`, so this compares that too."""
    with serving(cluster=path) as (_, address), berth.SyncClient(address) as client:
        want_placements = placements(client)
    with Cluster(path, driver=True) as cluster:
        assert placements(cluster.client) == want_placements
    assert any(want_placements.values())
