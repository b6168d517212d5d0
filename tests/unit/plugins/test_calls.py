"""What a plugin can read, how often it is called, and what happens when it fails."""

import sys
from datetime import timedelta

import numpy as np
import pytest

from berth.plugins import ArrayFilter, ArrayScore, Filter, Reads, Score
from berth_server.framework.extension_points import CustomPluginError
from berth_server.objects.timestamps import instant
from testkit.builders import NOW
from testkit.plugins.samples import plugin
from testkit.plugins.staging import add_metadata, decide, pod_of, stage
from testkit.pods import condition_of, node_json, node_of, pod_json

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


async def problem_of(base, answer):
    harness = await stage([plugin(base, answer)], node_json("n1"), node_json("n2"), pod_json(labels={"b": "x"}))
    with pytest.raises(CustomPluginError) as caught:
        decide(harness)
    assert harness.metric("berth_plugin_errors_total", plugin="P") == 1
    return str(caught.value).removeprefix("plugin P: ").removesuffix(" (on n1)")


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("read", "problem"),
    [
        pytest.param(lambda i, c: i.name, "set Reads(item_name=True)", id="name"),
        pytest.param(lambda i, c: getattr(i, "namespace", ""), "set Reads(item_namespace=True)", id="getattr"),
        pytest.param(lambda i, c: c.name, "set Reads(candidate_name=True)", id="candidate's name"),
        pytest.param(lambda i, c: i.labels["b"], "add 'b' to Reads(item_labels=[...])", id="label"),
        pytest.param(lambda i, c: i.labels.get("b"), "add 'b' to Reads(item_labels=[...])", id="get"),
        pytest.param(lambda i, c: "b" in i.annotations, "add 'b' to Reads(item_annotations=[...])", id="in"),
        pytest.param(lambda i, c: dict(i.requests), "list the keys to read in Reads(item_requests=[...])", id="all"),
        pytest.param(lambda i, c: c.used["memory"], "add 'memory' to Reads(candidate_used=[...])", id="use"),
        pytest.param(lambda i, c: i.spec, "item has no attribute 'spec'", id="no such field"),
        pytest.param(lambda i, c: setattr(c, "labels", {}), "candidate is read-only", id="write"),
    ],
)
@pytest.mark.parametrize("base", [Filter, ArrayScore])
async def test_a_plugin_can_read_only_what_it_declares(base, read, problem):
    assert (await problem_of(base, read)).endswith(problem)


def fails(error):
    def answer(*_):
        raise error

    return answer


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("base", "answer", "problem"),
    [
        pytest.param(Filter, lambda *_: 1 / 0, "ZeroDivisionError: division by zero", id="raises"),
        pytest.param(Filter, lambda *_: sys.exit(2), "SystemExit: 2", id="exits"),
        pytest.param(Filter, fails(ValueError("a\n\x1b[2J")), "ValueError: a  [2J", id="control characters"),
        pytest.param(Filter, fails(ValueError("x" * 999)), f"ValueError: {'x' * 185}...", id="long"),
        pytest.param(Filter, lambda *_: False, "filter returned False; it must return None or one of No,", id="bool"),
        pytest.param(Filter, lambda *_: "Maybe", "filter returned 'Maybe';", id="other reason"),
        pytest.param(Score, lambda *_: None, "score returned None; it must return a number from 0 to 100", id="None"),
        pytest.param(Score, lambda *_: 101, "score returned 101;", id="too high"),
        pytest.param(Score, lambda *_: -0.5, "score returned -0.5;", id="negative"),
        pytest.param(Score, lambda *_: float("nan"), "score returned nan;", id="NaN"),
        pytest.param(Score, lambda *_: True, "score returned True;", id="True"),
        pytest.param(ArrayFilter, lambda *_: np.ones(2, bool), "filter returned bool[2]; it must", id="bare array"),
        pytest.param(ArrayFilter, lambda *_: {"Maybe": None}, "filter returned the reason 'Maybe'", id="other key"),
        pytest.param(ArrayFilter, lambda *_: {"No": np.ones(3, bool)}, "filter returned bool[3] for No", id="length"),
        pytest.param(ArrayFilter, lambda _, c: {"No": c.used["cpu"]}, "filter returned int64[2] for No", id="dtype"),
        pytest.param(ArrayScore, lambda *_: [1, 2], "score returned [1, 2]; it must return an array of 2", id="list"),
        pytest.param(ArrayScore, lambda *_: np.array([1, np.nan]), "score returned nan;", id="NaN in an array"),
        pytest.param(ArrayScore, lambda _, c: c.used["cpu"].fill(1), "ValueError: assignment destination", id="writes"),
    ],
)
async def test_a_failure_says_what_went_wrong(base, answer, problem):
    assert (await problem_of(base, answer)).startswith(problem)


async def test_a_failure_reaches_the_status_and_other_items_are_placed():
    broken = plugin(Filter, lambda item, _: item.labels["a"] and None)
    harness = await stage([broken], node_json(), pod_json("bad"), pod_json("good", labels={"a": "x"}))
    await harness.drive()
    assert (node_of(harness, "bad"), node_of(harness, "good")) == ("", "n1")
    condition = condition_of(harness, "bad")
    assert (condition["reason"], condition["message"]) == ("SchedulerError", "plugin P: KeyError: 'a' (on n1)")
    assert harness.metric("kruntimes_scheduler_sync_total", result="selection_error") >= 1

    await harness.label("Pod", "bad", a="x")
    await harness.drive()
    assert node_of(harness, "bad") == "n1"


async def test_the_views_show_the_declared_values():
    seen = []
    keys = ["k", "missing"]
    reads = Reads(
        **dict.fromkeys(("item_name", "item_namespace", "item_priority", "item_created", "candidate_name"), True),
        **dict.fromkeys(("item_labels", "item_annotations", "candidate_labels", "candidate_annotations"), keys),
        **dict.fromkeys(("item_requests", "candidate_capacity", "candidate_used"), ("cpu", "gpu")),
    )
    extra = {"labels": {"k": "1", "other": "2"}, "annotations": {"k": "3", "other": "4"}}
    harness = await stage(
        [plugin(Filter, lambda *views: seen.extend(views), reads)],
        add_metadata(node_json(cpu="4"), **extra),
        add_metadata(pod_json(cpu="250m", priority=7), **extra),
        pod_json("there", on="n1"),
        pod_json("nominated", cpu="500m", priority=9, status={"nominatedNodeName": "n1"}),
    )
    decide(harness)
    item, node = seen
    assert (item.kind, item.name, item.namespace, item.priority) == ("Pod", "a", "ns", 7)
    assert item.created == instant(NOW) - timedelta(seconds=60)
    assert (item.labels, item.annotations, item.requests) == ({"k": "1"}, {"k": "3"}, {"cpu": 250, "gpu": 0})
    assert (node.name, node.labels, node.annotations) == ("n1", {"k": "1"}, {"k": "3"})
    assert (node.capacity, node.used) == ({"cpu": 4000, "gpu": 0}, {"cpu": 1500, "gpu": 0})
    assert pod_of(harness).annotations == {"k": "3"}


async def test_a_plugin_is_called_once_for_each_distinct_input_and_its_time_is_measured():
    calls = []
    counting = plugin(Filter, lambda _, node: calls.append(node.labels["c"]), Reads(candidate_labels=["c"]))
    nodes = [node_json(f"n{number}", labels={"c": str(number % 3)}) for number in range(30)]
    pods = [pod_json(f"p{number}", cpu=f"{number + 1}m") for number in range(10)]
    harness = await stage([counting], *nodes, *pods)
    await harness.drive()
    await harness.label("Node", "n0", "", c="new")
    harness.put(pod_json("later"))
    harness.pump()
    await harness.drive()
    assert node_of(harness, "later")
    assert calls == ["0", "1", "2", "new"]
    assert harness.metric("berth_plugin_duration_seconds_sum", plugin="P") > 0


async def test_the_first_declared_reason_of_an_array_filter_wins():
    both = plugin(ArrayFilter, lambda _, nodes: dict.fromkeys(("Never", "No"), np.ones(len(nodes), bool)))
    harness = await stage([both], node_json(), pod_json())
    await harness.drive()
    assert condition_of(harness, "a")["message"] == "0/1 nodes: 1 No"


async def test_the_class_cache_keeps_a_class_for_each_value_that_a_plugin_reads():
    pods = [pod_json(f"p{number}", labels={"a": str(number)}) for number in range(10)]
    harness = await stage([plugin(Filter, lambda *_: None)], node_json(), *pods)
    for number in range(10):
        decide(harness, f"p{number}")
    assert len(harness.service.reader.engine("", "Pod").classes) == 10


@pytest.mark.parametrize("base", [Filter, Score])
@pytest.mark.parametrize(
    "rules",
    [
        pytest.param(
            {"topologySpreadConstraints": [{"topologyKey": "c", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]},
            id="spread",
        ),
        pytest.param(
            {"affinity": {"podAffinity": {REQUIRED: [{"topologyKey": "c", "labelSelector": {}}]}}}, id="affinity"
        ),
    ],
)
async def test_a_plugin_does_not_see_nodes_that_topology_rules_reject(base, rules):
    seen = []
    recording = plugin(
        base, lambda _, candidate: seen.append(candidate.labels.get("c")) or (1 if base is Score else None)
    )
    nodes = node_json("n1", labels={"c": "x"}), node_json("n2", labels={"c": "y"}), node_json("n3")
    harness = await stage([recording], *nodes, pod_json("a", **rules), pod_json("b"))
    assert decide(harness).counts[0] == 2
    assert sorted(seen) == ["x", "y"]
    assert decide(harness, "b").counts[0] == 3
