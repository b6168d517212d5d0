"""`berth why`: exactly what it prints, for everything that an item can wait for."""

import json
import re
from pathlib import Path
from typing import Any

import pytest
from google.protobuf.json_format import ParseDict

import berth
from berth.cli.item_text import paragraph
from berth.embedded import serving
from berth.v1.inspection_service_pb2 import PENDING_STATE_UNSCHEDULABLE, ExplainResponse
from berth_server.api.explanation import ExplainRequest
from berth_server.rpc.codec.encode_advice import explain_response
from tests.builders import ago, pod, run
from tests.harness import Harness
from tests.pods import node_json, pod_json
from tests.unit.cli.asking import QUICKSTART, Cluster

FAR = {
    "runAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {"labelSelector": {"matchLabels": {"app": "loader"}}, "topologyKey": "kruntimes.io/runtime-pod"}
        ]
    }
}
ROOM = {"runs": 4, "gpu": 4}
TRAIN = run("train", requests={"gpu": 2})
FULL = pod("p1", capacity=ROOM)
BUSY = run("busy", on=FULL, requests={"gpu": 3})
FREE = pod("p2", capacity=ROOM)
INVALID = (
    'InvalidResources: Run ns/train can\'t be placed: spec.resources.requests.gpu: "1.5" is not a whole number; '
    "Run resources are counted in whole units."
)
NOT_DONE = "Preemption: not done by this server"


def waiting(place: str = "position 1 of 1 in the queue") -> str:
    """Build the first line of one that was created a minute before the newest heartbeat."""
    return f"Pending 59s, not tried yet, {place} (evaluated now, generation N)"


@pytest.mark.parametrize(
    ("objects", "item", "want"),
    [
        pytest.param(
            [TRAIN, FULL, BUSY],
            "train",
            [
                waiting(),
                "No runtime pod fits: 1 considered",
                "  1  InsufficientCapacity  gpu: needs 2, free 1 (p1)",
                "Would fit if: one Run with gpu>=1 on p1 ends | there is 1 more Runtime Pod of runtime py like p1",
                NOT_DONE,
            ],
            id="capacity",
        ),
        pytest.param(
            [run("train", requests={"gpu": 9}), FREE],
            "train",
            [
                waiting(),
                "No runtime pod fits: 1 considered",
                "  1  InsufficientCapacity  gpu: needs 9, free 4 (p2)",
                "Would fit if: there is 1 more Runtime Pod of runtime py with gpu=9",
                NOT_DONE,
            ],
            id="more-than-any-has",
        ),
        pytest.param(
            [run("train", affinity=FAR), FREE, FULL],
            "run/train",
            [
                waiting(),
                "No runtime pod fits: 2 considered",
                "  2  UnsatisfiedRunAffinity  target app=loader is on none of the runtime pods",
                "Would fit if: a Run that it must be with runs on a Runtime Pod that can take it",
                NOT_DONE,
            ],
            id="affinity",
        ),
        pytest.param(
            [
                run("train", requests={"gpu": 2}, affinity=FAR),
                FREE,
                FULL,
                BUSY,
                run("l", on=FULL, labels={"app": "loader"}),
            ],
            "train",
            [
                waiting(),
                "No runtime pod fits: 2 considered",
                "  1  InsufficientCapacity    gpu: needs 2, free 1 (p1)",
                "  1  UnsatisfiedRunAffinity  target app=loader is on p1 only",
                (
                    "Would fit if: one Run with gpu>=1 on p1 ends"
                    " | a Run that it must be with runs on a Runtime Pod that can take it"
                ),
                NOT_DONE,
            ],
            id="affinity-to-a-full-pod",
        ),
        pytest.param(
            [run("train", affinity=FAR), pod("p1", ready="False", capacity={"runs": 0})],
            "train",
            [waiting(), "No runtime pod fits: 1 considered", "  1  RuntimePodNotReady"],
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
                waiting("position 2 of 2 in the queue"),
                "No runtime pod fits: 2 considered",
                "  2  InsufficientCapacity  gpu: needs 2, free 1 on 2 runtime pods (p1)",
                "Would fit if: one Run with gpu>=1 on p1 ends | there is 1 more Runtime Pod of runtime py like p1",
                NOT_DONE,
                (
                    "Expected start: in 10m to 1h10m, if every Run runs once, for its declared maximum time,"
                    " and nothing else changes"
                ),
            ],
            id="expected-start",
        ),
        pytest.param(
            [run("train"), pod("p1", stamp=ago(60), capacity=ROOM), pod("other", runtime="js")],
            "train",
            [
                waiting(),
                "No runtime pod fits: 1 considered",
                "  1  StaleHeartbeat  oldest 59 s (p1)",
                "Would fit if: a Runtime Pod that is silent sends a heartbeat (look at its runtimed)",
                NOT_DONE,
            ],
            id="stale-heartbeat",
        ),
        pytest.param(
            [run("train", runtime="rust"), FREE],
            "train",
            [
                waiting(),
                "NoRuntimePods: Run ns/train waits for a Runtime Pod of runtime rust: there is none.",
                "Would fit if: a Runtime Pod of runtime rust joins",
                NOT_DONE,
            ],
            id="no-runtime-pod",
        ),
        pytest.param(
            [run("train", requests={"gpu": "1.5"}), FREE],
            "train",
            [
                waiting(),
                INVALID,
            ],
            id="invalid",
        ),
        pytest.param(
            [pod_json("web", cpu="9"), node_json("n1"), FREE],
            "pod/web",
            [
                waiting(),
                "No node fits: 1 considered",
                "  1  InsufficientCPU  cpu: needs 9, free 2 (n1)",
                "Would fit if: there is 1 more Node with cpu=9",
                NOT_DONE,
            ],
            id="pod-that-no-node-takes",
        ),
        pytest.param(
            [TRAIN, FREE],
            "train",
            [waiting(), "PendingEvaluation: Run ns/train fits on p2, and is placed when its turn comes."],
            id="fits",
        ),
        pytest.param(
            [BUSY, FULL],
            "busy",
            ["Running 59s (evaluated now, generation N)", "Assigned: Run ns/busy is on p1."],
            id="assigned",
        ),
        pytest.param(
            [run("over", phase="Succeeded"), FREE],
            "over",
            [
                "Succeeded 59s (evaluated now, generation N)",
                "Terminal: Run ns/over takes part in no cycle: status.phase is Succeeded.",
            ],
            id="over",
        ),
        pytest.param(
            [run("two", annotations={"berth.dev/pod-group-name": "g"}), FREE],
            "two",
            [
                waiting(),
                "GroupNotFound: Run ns/two names PodGroup ns/g, which is not there",
            ],
            id="member-of-a-group",
        ),
        pytest.param(
            [pod_json("gated", gates=["example.com/g"]), node_json("n1"), FREE],
            "pod/gated",
            [
                "Pending 59s (evaluated now, generation N)",
                "SchedulingGated: Pod ns/gated takes part in no cycle: spec.schedulingGates: example.com/g.",
                "It would fit on n1",
            ],
            id="gated-pod",
        ),
    ],
)
def test_says_why(tmp_path: Path, objects: list[dict[str, Any]], item: str, want: list[str]) -> None:
    """One paragraph: state, verdict, each reason with its count and nearest miss, what would help."""
    result = Cluster(tmp_path, *objects).ask("why", item)
    assert (_masked(result.stdout), result.stderr, result.exit_code) == (want, "", 0)


def test_a_manifest_that_does_not_exist(tmp_path: Path) -> None:
    """The same, without age and queue; 3 if that is asked for."""
    cluster = Cluster(tmp_path, FREE)
    text = json.dumps({"kind": "Run", "spec": {"runtime": "py", "resources": {"requests": {"gpu": 8}}}})
    result = cluster.ask("why", "-f", "-", "--exit-code", text=text)
    assert _masked(result.stdout)[:2] == [
        "Hypothetical (evaluated now, generation N)",
        "No runtime pod fits: 1 considered",
    ]
    assert result.exit_code == 3
    assert cluster.ask("why", "-f", "-", text=text).exit_code == 0


def test_as_data(tmp_path: Path) -> None:
    """Everything of it, for programs: the fields of the API."""
    result = Cluster(tmp_path, TRAIN, FULL, BUSY).ask("why", "train", "-o", "json")
    told = json.loads(result.stdout)
    assert told["reason"] == "InsufficientCapacity"
    assert told["message"] == "None of 1 runtime pods takes Run ns/train: 1 InsufficientCapacity."
    assert (told["queue"]["item"]["position"], told["queue"]["of"], told["queue"]["poolOf"]) == (1, 1, 1)
    assert told["wouldFitIf"][0] == "one Run with gpu>=1 on p1 ends"


@pytest.mark.parametrize(
    ("queue", "want"),
    [
        pytest.param(
            {"item": {"state": "PENDING_STATE_ACTIVE", "position": 2, "poolPosition": 2}, "of": 9, "poolOf": 9},
            "not tried yet, position 2 of 9 in the queue",
            id="active",
        ),
        pytest.param(
            {
                "item": {"state": "PENDING_STATE_UNSCHEDULABLE", "position": 3, "poolPosition": 1, "attempts": 9},
                "of": 41,
                "poolOf": 5,
            },
            "attempt 9, position 3 of 41 that wait, 1 of 5 for runtime gpu",
            id="unschedulable",
        ),
        pytest.param(
            {"item": {"state": "PENDING_STATE_IN_FLIGHT", "attempts": 2}}, "attempt 2, being tried now", id="in-flight"
        ),
        pytest.param(
            {"item": {"state": "PENDING_STATE_BACKOFF", "attempts": 5, "backoffLeft": "12.5s"}},
            "attempt 5, backs off for 12s more",
            id="backoff",
        ),
        pytest.param(
            {"item": {"state": "PENDING_STATE_BACKOFF", "attempts": 5}}, "attempt 5, backs off", id="backoff-that-ends"
        ),
        pytest.param(
            {"item": {"state": "PENDING_STATE_RETRY_DELAY", "backoffLeft": "120s"}},
            "not tried yet, retry delay for 2m more",
            id="retry-delay",
        ),
        pytest.param(
            {"item": {"state": 99, "position": 1, "attempts": 3}, "of": 1, "poolOf": 1},
            "attempt 3, position 1 of 1 that wait",
            id="of-a-newer-server",
        ),
    ],
)
def test_says_where_it_stands_in_the_queue(queue: dict[str, Any], want: str) -> None:
    """In each state, with what is left of a backoff."""
    told = explained(queue=queue)
    assert next(paragraph(told)) == f"Pending 4m12s, {want} (evaluated now, generation 0)"


@pytest.mark.parametrize(
    ("plan", "want"),
    [
        pytest.param({"ineligible": {"why": 99}}, ["NewWord: In one sentence."], id="a-reason-of-a-newer-server"),
        pytest.param({}, ["NewWord: In one sentence."], id="an-outcome-of-a-newer-server"),
        pytest.param(
            {"diagnosis": {"caveats": ["not_judged: VolumeBinding (1 unbound claim)"]}},
            ["NewWord: In one sentence.", "Not judged: VolumeBinding (1 unbound claim)"],
            id="caveat",
        ),
        pytest.param(
            {
                "unschedulable": {"group": "g"},
                "diagnosis": {"considered": 2, "reasons": [{"reason": "NewWord", "count": 2}]},
            },
            ["No runtime pod fits: 2 considered", "  2  NewWord", "It is a member of group g, and placed with it only"],
            id="member",
        ),
    ],
)
def test_says_what_stands_in_the_way(plan: dict[str, Any], want: list[str]) -> None:
    """What a dry run can come to otherwise; a newer server has words for what this program does not know."""
    assert list(paragraph(explained(plan=plan)))[1:] == want


async def test_of_a_run_in_backoff() -> None:
    """Room appears right after a failed attempt. The clock is virtual, so the backoff does not end meanwhile."""
    harness = await Harness(TRAIN, FULL, BUSY).start()
    await harness.drive()
    harness.put(FREE)
    harness.pump()
    told = explain_response(await harness.inspector.explain(ExplainRequest(harness.run("train"))))
    assert _masked("\n".join(paragraph(told))) == [
        "Pending 1m, attempt 1, backs off for 1s more (evaluated now, generation N)",
        "BackingOff: Run ns/train fits on p2, and backs off for 1 s more after 1 attempt.",
    ]


async def test_of_what_was_tried() -> None:
    """After the driver was there: its verdicts, and the place among all that wait."""
    async with serving(str(QUICKSTART), driver=True) as target, berth.Client(target) as client:
        told = await client.explain(berth.run("pretrain-giant", namespace="data"))
    queue = told.queue
    assert (queue.item.state, queue.item.attempts) == (PENDING_STATE_UNSCHEDULABLE, 1)
    assert 1 <= queue.item.pool_position <= queue.pool_of < queue.of


def explained(**fields: Any) -> ExplainResponse:
    """Build what is told of a Run that was created 252 s ago."""
    told = {"reason": "NewWord", "message": "In one sentence.", "phase": "Pending"}
    times = {"createdAt": "2026-01-01T00:00:00Z", "now": "2026-01-01T00:04:12Z"}
    fields["plan"] = {"pool": {"runtime": "gpu"}, **fields.get("plan", {})}
    return ParseDict({**told, **times, **fields}, ExplainResponse())


def _masked(text: str) -> list[str]:
    return re.sub(r"generation \d+", "generation N", text).splitlines()
