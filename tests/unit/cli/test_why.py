"""The exact output of `berth why`, for each reason that an item can be pending."""

import json
from pathlib import Path
from typing import Any

import pytest
from google.protobuf.json_format import ParseDict

import berth
from berth.cli.wording.item_text import paragraph
from berth.embedded import serving
from berth.v1.inspection_service_pb2 import PENDING_STATE_UNSCHEDULABLE, ExplainResponse
from berth_server.api.explanation import ExplainRequest
from berth_server.rpc.codec.responses import encoded
from testkit.builders import ago, run, runtime_pod
from testkit.cli import Cluster
from testkit.explaining.waiting_pods import BESIDE_LOADER
from testkit.harness import Harness
from testkit.paths import QUICKSTART
from testkit.pods import node_json, pod_json
from testkit.ui import gangs

ROOM = {"runs": 4, "gpu": 4}
TRAIN = run("train", requests={"gpu": 2})
FULL = runtime_pod("p1", capacity=ROOM)
BUSY = run("busy", on=FULL, requests={"gpu": 3})
FREE = runtime_pod("p2", capacity=ROOM)
ANOTHER = "  - 1 more Runtime Pod like p1 (spec.replicas of Runtime py)"
LARGER = "  - 1 more Runtime Pod of capacity gpu={}, runs=4 (spec.replicas and spec.capacity.resources of Runtime py)"
INVALID = (
    'InvalidResources: Run ns/train can\'t be placed: spec.resources.requests.gpu: "1.5" is not a whole number; '
    "Run resources are counted in whole units."
)


def waiting(place: str = "position 1 of 1 in the queue") -> str:
    """Build the status line of an item that was created a minute before the newest heartbeat."""
    return f"Status: Pending, created 59s ago, not tried yet, {place}"


@pytest.mark.one_in(5)
@pytest.mark.parametrize(
    ("objects", "item", "want"),
    [
        pytest.param(
            [TRAIN, FULL, BUSY],
            "train",
            [
                "No runtime pod fits: 1 considered",
                "  1  InsufficientCapacity  gpu: needs 2, 1 free (p1)",
                "It would fit with any one of:",
                ANOTHER,
                "  - the end of 1 Run on p1 (run/busy)",
                waiting(),
            ],
            id="capacity",
        ),
        pytest.param(
            [run("train", requests={"gpu": 9}), FREE],
            "train",
            [
                "No runtime pod fits: 1 considered",
                "  1  InsufficientCapacity  gpu: needs 9, 4 free (p2)",
                "It would fit with any one of:",
                "  - a request for gpu=4 in place of gpu=9, in a new Run",
                LARGER.format(9),
                waiting(),
            ],
            id="more-than-any-has",
        ),
        pytest.param(
            [run("train", affinity=BESIDE_LOADER), FREE, FULL],
            "run/train",
            [
                "No runtime pod fits: 2 considered",
                "  2  UnsatisfiedRunAffinity  target app=loader is on none of the runtime pods",
                waiting(),
            ],
            id="affinity",
        ),
        pytest.param(
            [
                run("train", requests={"gpu": 2}, affinity=BESIDE_LOADER),
                FREE,
                FULL,
                BUSY,
                run("l", on=FULL, labels={"app": "loader"}),
            ],
            "train",
            [
                "No runtime pod fits: 2 considered",
                "  1  InsufficientCapacity    gpu: needs 2, 1 free (p1)",
                "  1  UnsatisfiedRunAffinity  target app=loader is on p1 only",
                "It would fit with:",
                "  - the end of 1 Run on p1 (run/busy)",
                waiting(),
            ],
            id="affinity-to-a-full-pod",
        ),
        pytest.param(
            [run("train", affinity=BESIDE_LOADER), runtime_pod("p1", ready="False", capacity={"runs": 0})],
            "train",
            [
                "No runtime pod fits: 1 considered",
                "  1  RuntimePodNotReady",
                "Nearest runtime pod: p1, which fails 2 filters:",
                "  - RuntimePodNotReady",
                "  - target app=loader is on none of the runtime pods",
                "Draining, and closed to new Runs by kruntimes.io/capacity.runs=0: p1.",
                waiting(),
            ],
            id="no-remedy-is-enough",
        ),
        pytest.param(
            [
                TRAIN,
                FULL,
                BUSY,
                FREE,
                run("x", on=FREE, requests={"gpu": 3}, timeout="10m"),
                run("a", requests={"gpu": 4}, timeout="1h"),
            ],
            "train",
            [
                "No runtime pod fits: 2 considered",
                "  2  InsufficientCapacity  gpu: needs 2, 1 free on 2 runtime pods (p1)",
                "It would fit with:",
                "  - 2 more Runtime Pods like p1 (spec.replicas of Runtime py)",
                "2 more Runtime Pods would start all 2 waiting Runs.",
                (
                    "Expected start: in 10m to 1h10m, if every Run runs once, for its declared maximum time,"
                    " and nothing else changes."
                ),
                "This assumes no fair shares. If Berth has kinds.run.shareBy, ask its server, or add --config.",
                waiting("position 2 of 2 in the queue"),
            ],
            id="expected-start",
        ),
        pytest.param(
            [run("train"), runtime_pod("p1", stamp=ago(60), capacity=ROOM), runtime_pod("other", runtime="js")],
            "train",
            [
                "No runtime pod fits: 1 considered",
                "  1  StaleHeartbeat  oldest 59 s (p1)",
                "It would fit with any one of:",
                "  - a fresh heartbeat from p1 (check the runtimed)",
                ANOTHER,
                waiting(),
            ],
            id="stale-heartbeat",
        ),
        pytest.param(
            [run("train", runtime="rust"), FREE],
            "train",
            [
                "NoRuntimePods: Run ns/train needs a Runtime Pod of runtime rust, and there is none.",
                "It would fit with:",
                "  - 1 more Runtime Pod of capacity runs=2 (spec.replicas of Runtime rust)",
                "Check spec.runtime. The runtimes with Pods in namespace ns are: py.",
                waiting(),
            ],
            id="no-runtime-pod",
        ),
        pytest.param(
            [run("train", requests={"gpu": "1.5"}), FREE],
            "train",
            [
                INVALID,
                waiting(),
            ],
            id="invalid",
        ),
        pytest.param(
            [pod_json("web", cpu="9"), node_json("n1"), FREE],
            "pod/web",
            [
                "pod/web is Pending: it requests 9 cpu, more than the only Node could hold even when empty.",
                "  n1 is the largest, with 2 cpu.",
                "It would fit on n1 with requests of at most 2 cpu per Pod.",
                waiting(),
            ],
            id="pod-that-no-node-takes",
        ),
        pytest.param(
            [TRAIN, FREE],
            "train",
            ["PendingEvaluation: Run ns/train fits on p2, but its scheduler has not placed it.", waiting()],
            id="fits",
        ),
        pytest.param(
            [BUSY, FULL],
            "busy",
            ["Assigned: Run ns/busy is on p1.", "Status: Running, created 59s ago"],
            id="assigned",
        ),
        pytest.param(
            [run("over", phase="Succeeded"), FREE],
            "over",
            [
                "Terminal: Run ns/over has ended: status.phase is Succeeded.",
                "It ended without a Runtime Pod.",
                "Status: Succeeded, created 59s ago",
            ],
            id="over",
        ),
        pytest.param(
            [run("two", annotations={"berth.dev/pod-group-name": "g"}), FREE],
            "two",
            [
                "GroupNotFound: Run ns/two names PodGroup ns/g, which does not exist",
                waiting(),
            ],
            id="member-of-a-group",
        ),
        pytest.param(
            [pod_json("gated", gates=["example.com/g"]), node_json("n1"), FREE],
            "pod/gated",
            [
                "pod/gated is Pending: it is held by the scheduling gate example.com/g.",
                "  No scheduler tries it until spec.schedulingGates is empty.",
                "It would fit on n1.",
                "Status: Pending, created 59s ago",
            ],
            id="gated-pod",
        ),
        pytest.param(
            [pod_json("web", scheduler="default-scheduler"), node_json("default"), FREE],
            "pod/web",
            [
                "pod/web is Pending: it fits, but default-scheduler has not placed it.",
                "It would fit on default.",
                "Status: Pending, created 59s ago",
            ],
            id="other-scheduler-fits",
        ),
        pytest.param(
            [pod_json("web", cpu="9", scheduler="default-scheduler"), node_json("n1"), FREE],
            "pod/web",
            [
                "pod/web is Pending: it requests 9 cpu, more than the only Node could hold even when empty.",
                "  n1 is the largest, with 2 cpu.",
                "It would fit on n1 with requests of at most 2 cpu per Pod.",
                "Status: Pending, created 59s ago",
            ],
            id="other-scheduler-does-not-fit",
        ),
    ],
)
def test_says_why(tmp_path: Path, objects: list[dict[str, Any]], item: str, want: list[str]) -> None:
    """The verdict, each reason with its count and nearest miss, the remedies, and the status."""
    result = Cluster(tmp_path, *objects).ask("why", item)
    lacking = "the dump contains no PodGroups, but the cluster may: add `podgroups.scheduling.k8s.io` to kubectl get"
    notes = f"note: {lacking}\n" if want[0].startswith("GroupNotFound") else ""
    assert (result.stdout.splitlines(), result.stderr, result.exit_code) == (want, notes, 0)


def test_a_manifest_that_does_not_exist(tmp_path: Path) -> None:
    """The output has no status line. The exit code is 3 only with `--exit-code`."""
    cluster = Cluster(tmp_path, FREE)
    text = json.dumps({"kind": "Run", "spec": {"runtime": "py", "resources": {"requests": {"gpu": 8}}}})
    result = cluster.ask("why", "-f", "-", "--exit-code", text=text)
    assert result.stdout.splitlines() == [
        "No runtime pod fits: 1 considered",
        "  1  InsufficientCapacity  gpu: needs 8, 4 free (p2)",
        "It would fit with any one of:",
        "  - a request for gpu=4 in place of gpu=8, in a new Run",
        LARGER.format(8),
    ]
    assert result.exit_code == 3
    assert cluster.ask("why", "-f", "-", text=text).exit_code == 0


def test_as_data(tmp_path: Path) -> None:
    """`-o json` prints the fields of the API response."""
    result = Cluster(tmp_path, TRAIN, FULL, BUSY).ask("why", "train", "-o", "json")
    told = json.loads(result.stdout)
    assert told["reason"] == "InsufficientCapacity"
    assert told["message"] == "Run ns/train fits on 0 of 1 runtime pods: 1 InsufficientCapacity."
    assert (told["queue"]["item"]["position"], told["queue"]["of"], told["queue"]["poolOf"]) == (1, 1, 1)
    assert told["wouldFitIf"][0] == "1 more Runtime Pod like p1 (spec.replicas of Runtime py)"


@pytest.mark.parametrize(
    ("queue", "want"),
    [
        pytest.param(
            {"item": {"state": "PENDING_STATE_ACTIVE", "position": 2, "poolPosition": 1}, "of": 9, "poolOf": 4},
            "not tried yet, position 2 of 9 in the queue",
            id="active",
        ),
        pytest.param(
            {
                "item": {"state": "PENDING_STATE_UNSCHEDULABLE", "position": 3, "poolPosition": 1, "attempts": 9},
                "of": 41,
                "poolOf": 5,
            },
            "attempt 9, position 1 of 5 waiting for runtime gpu",
            id="unschedulable",
        ),
        pytest.param(
            {"item": {"state": "PENDING_STATE_IN_FLIGHT", "attempts": 2}}, "attempt 2, being tried now", id="in-flight"
        ),
        pytest.param(
            {"item": {"state": "PENDING_STATE_BACKOFF", "attempts": 5, "backoffLeft": "12.5s"}},
            "attempt 5, in backoff for another 12s",
            id="backoff",
        ),
        pytest.param(
            {"item": {"state": "PENDING_STATE_BACKOFF", "attempts": 5}}, "attempt 5, in backoff", id="backoff-that-ends"
        ),
        pytest.param(
            {"item": {"state": "PENDING_STATE_RETRY_DELAY", "backoffLeft": "120s"}},
            "not tried yet, in retry delay for another 2m",
            id="retry-delay",
        ),
        pytest.param(
            {"item": {"state": 99, "position": 1, "attempts": 3}, "of": 1, "poolOf": 1},
            "attempt 3, position 1 of 1 waiting",
            id="of-a-newer-server",
        ),
    ],
)
def test_says_where_it_stands_in_the_queue(queue: dict[str, Any], want: str) -> None:
    """Covers each queue state, including the remaining backoff."""
    told = explained(queue=queue)
    assert list(paragraph(told))[-1] == f"Status: Pending, created 4m12s ago, {want}"


def test_the_position_of_a_pod_counts_only_what_waits_for_a_node() -> None:
    item = {"state": "PENDING_STATE_UNSCHEDULABLE", "position": 12, "poolPosition": 1, "attempts": 1}
    told = explained(queue={"item": item, "of": 14, "poolOf": 2})
    told.plan.ClearField("pool")
    assert list(paragraph(told))[-1].endswith("attempt 1, position 1 of 2 waiting for a Node")


@pytest.mark.parametrize(
    ("plan", "want"),
    [
        pytest.param({"ineligible": {"why": 99}}, ["NewWord: In one sentence."], id="a-reason-of-a-newer-server"),
        pytest.param({}, ["NewWord: In one sentence."], id="an-outcome-of-a-newer-server"),
        pytest.param(
            {"diagnosis": {"caveats": ["not_judged: VolumeBinding (1 unbound claim)"]}},
            ["NewWord: In one sentence.", "Not evaluated: VolumeBinding (1 unbound claim)"],
            id="caveat",
        ),
        pytest.param(
            {
                "unschedulable": {"group": "g"},
                "diagnosis": {"considered": 2, "reasons": [{"reason": "NewWord", "count": 2}]},
            },
            [
                "No runtime pod fits: 2 considered",
                "  2  NewWord",
                "It is a member of group g, and is placed only with that group.",
            ],
            id="member",
        ),
    ],
)
def test_says_what_stands_in_the_way(plan: dict[str, Any], want: list[str]) -> None:
    """Covers other dry run results, including reasons and outcomes that only a newer server knows."""
    assert list(paragraph(explained(plan=plan)))[:-1] == want


def test_an_old_view_is_mentioned() -> None:
    lines = list(paragraph(explained(plan={"snapshot": {"viewAge": "90s"}})))
    assert lines[-1] == "The server's view of the cluster is 1m30s old."


def test_the_age_of_an_idle_watch_is_not_mentioned() -> None:
    lines = list(paragraph(explained(plan={"snapshot": {"viewAge": "35s"}})))
    assert lines == list(paragraph(explained(plan={})))


async def test_of_a_run_in_backoff() -> None:
    """Capacity appears right after a failed attempt. The clock is virtual, so the backoff does not expire."""
    harness = await Harness(TRAIN, FULL, BUSY).start()
    await harness.drive()
    harness.put(FREE)
    harness.pump()
    told = encoded(ExplainResponse, await harness.inspector.explain(ExplainRequest(harness.run("train"))))
    assert list(paragraph(told)) == [
        "BackingOff: Run ns/train fits on p2, but is in backoff for another 1 s after 1 attempt.",
        "Status: Pending, created 1m ago, attempt 1, in backoff for another 1s",
    ]


@pytest.mark.costly
async def test_of_what_was_tried() -> None:
    """After a driver's attempt, Explain returns the queue state, the attempt count and the position."""
    async with serving(str(QUICKSTART), driver=True) as target, berth.Client(target) as client:
        told = await client.explain(berth.run("pretrain-giant", namespace="data"))
    queue = told.queue
    assert (queue.item.state, queue.item.attempts) == (PENDING_STATE_UNSCHEDULABLE, 1)
    assert 1 <= queue.item.pool_position <= queue.pool_of < queue.of


def explained(**fields: Any) -> ExplainResponse:
    """Build an ExplainResponse for a Run that was created 252 s ago."""
    told = {"reason": "NewWord", "message": "In one sentence.", "phase": "Pending"}
    times = {"createdAt": "2026-01-01T00:00:00Z", "now": "2026-01-01T00:04:12Z"}
    fields["plan"] = {"pool": {"runtime": "gpu"}, **fields.get("plan", {})}
    return ParseDict({**told, **times, **fields}, ExplainResponse())


@pytest.mark.parametrize("name", gangs.STATES)
def test_only_a_group_that_is_listed_as_finished_is_called_so(tmp_path, name):
    state, *_ = gangs.STATES[name]
    result = Cluster(tmp_path, *gangs.in_each_state()).ask("why", f"group/{name}")
    assert ("has finished" in result.stdout) == (state == "Finished"), result.output
