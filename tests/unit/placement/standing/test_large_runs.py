"""On how many Runtime Pods large Runs gather room."""

import pytest

from berth_server.config.file import QueueConfig
from testkit.builders import ago, run, runtime_pod
from testkit.groups.group_objects import gang, pod_group, stage

WHOLE = {"requests": {"runs": 4}}


def runs(names, **spec):
    return [run(name, **spec) for name in names]


def gang_of_pods(name, size):
    return [pod_group(name, size), *gang(size, name, **WHOLE)]


@pytest.mark.parametrize(
    ("pod_count", "waiting", "want_pods"),
    [
        pytest.param(2, runs("ab", **WHOLE), {"a": 1}, id="the first in line always may"),
        pytest.param(7, runs("abc", **WHOLE), {"a": 1}, id="a quarter is rounded down"),
        pytest.param(8, runs("abc", **WHOLE), {"a": 1, "b": 1}, id="two of eight"),
        pytest.param(4, runs("abc", mode={"session": {}}), {"a": 1}, id="sessions"),
        pytest.param(4, runs("abcd", requests={"gpu": 2}), {"a": 1}, id="another resource"),
        pytest.param(4, [*gang_of_pods("a", 3), run("b", **WHOLE)], {"a": 3}, id="a first gang may need more"),
        pytest.param(8, [run("a", **WHOLE), *gang_of_pods("b", 2)], {"a": 1}, id="a later gang may not"),
        pytest.param(12, [run("a", **WHOLE), *gang_of_pods("b", 2)], {"a": 1, "b": 2}, id="a later gang within it"),
        pytest.param(4, [run("a", requests={"gpu": 2}), run("b", **WHOLE)], {"a": 1, "b": 1}, id="behind a GPU Run"),
        pytest.param(4, [run("a", **WHOLE), run("b", requests={"gpu": 2})], {"a": 1, "b": 1}, id="a GPU Run behind"),
    ],
)
async def test_slots_are_gathered_on_a_quarter_of_the_pods(pod_count, waiting, want_pods):
    pods = [runtime_pod(f"p{number}", capacity={"runs": 4, "gpu": 2}) for number in range(pod_count)]
    running = [run(f"long-{number}", on=pod, requests={"gpu": 1}) for number, pod in enumerate(pods)]
    for position, thing in enumerate(waiting):
        thing["metadata"]["creationTimestamp"] = ago(900 - position)
    harness = await stage(*pods, *running, *waiting)
    for _ in range(4):
        await harness.drive()
        await harness.service.standing.check(QueueConfig())
        await harness.advance(20)
    assert {each.name: len(each.kept) for each in harness.service.state.kept_places.standings} == want_pods
    assert harness.metric("berth_standing_reservation_changes_total", change="created") == len(want_pods)
    harness.put(run("short"))
    await harness.drive()
    assert harness.item("short").assigned
