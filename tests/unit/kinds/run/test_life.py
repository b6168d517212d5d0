"""What happens to a Run that is invalid, is refused, or whose Runtime Pods change while it waits."""

import pytest

from berth_server.api.explanation import ExplainRequest
from berth_server.api.ports import RefusedError
from testkit.builders import ago, avoids, joins, run, runtime_pod, term
from testkit.harness import Harness


def expression(key, *values):
    operator = "NotIn" if values else "Exists"
    return term() | {"labelSelector": {"matchExpressions": [{"key": key, "operator": operator, "values": [*values]}]}}


@pytest.mark.parametrize("rule", [joins, avoids])
@pytest.mark.parametrize("is_required", [True, False], ids=["required", "preferred"])
@pytest.mark.parametrize(
    ("written", "want_failed"),
    [
        pytest.param(term(branch="feature/x"), True, id="slash in a value"),
        pytest.param(term(branch="x-"), True, id="dash at the end of a value"),
        pytest.param(term(branch="x\n"), True, id="newline at the end of a value"),
        pytest.param(term(**{"my key": "x"}), True, id="space in a key"),
        pytest.param(expression("a/b/c"), True, id="two slashes in a key"),
        pytest.param(expression("Example.com/a"), True, id="capital in a prefix"),
        pytest.param(expression("/a"), True, id="empty prefix"),
        pytest.param(expression("a", "ok", "über"), True, id="second value"),
        pytest.param(term(**{"example.com/A_b.c": "V-1_2.x"}), False, id="all that is allowed"),
        pytest.param(term(branch=""), False, id="empty value"),
    ],
)
async def test_an_invalid_selector_fails_the_run(rule, is_required, written, want_failed):
    affinity = rule(written) if is_required else rule(preferred=[(1, written)])
    harness = await Harness(runtime_pod(), run(affinity=affinity)).start()
    await harness.drive()
    await harness.advance(1.0)
    assert (harness.status("a")["phase"] == "Failed") == want_failed


@pytest.mark.parametrize(
    ("code", "want_placed"),
    [
        pytest.param(422, {"ns/next"}, id="a policy"),
        pytest.param(400, {"ns/next"}, id="a webhook"),
        pytest.param(403, {"ns/next"}, id="forbidden"),
        pytest.param(0, set(), id="no answer keeps the place"),
        pytest.param(401, set(), id="an expired token keeps the place"),
    ],
)
async def test_a_refused_bind_frees_the_place(code, want_placed):
    harness = await Harness(runtime_pod(capacity={"runs": 1}), run("refused")).start()
    harness.store.failures = [RefusedError("no", code=code, reason="Invalid" if code else "Unreachable")]
    await harness.drive()
    harness.put(run("next"))
    await harness.drive()
    assert set(harness.placements()) == want_placed


@pytest.mark.parametrize(
    "spec", [{"requests": {"runs": 9}}, {"requests": {"gpu": 1}}, {"affinity": joins(term(app="db"))}], ids=str
)
@pytest.mark.parametrize(
    ("change", "want"),
    [
        pytest.param(lambda harness: harness.set_ready("p1", "False"), "RuntimePodNotReady", id="unready"),
        pytest.param(lambda harness: harness.set_status("Pod", "p1", phase="Failed"), "NotReady", id="evicted"),
        pytest.param(lambda harness: harness.advance(16.0), "StaleHeartbeat", id="silent"),
        pytest.param(lambda harness: harness.set_capacity("p1", runs="x"), "InvalidCapacity", id="invalid"),
        pytest.param(lambda harness: harness.delete("Pod", "p1"), "0/0", id="deleted"),
    ],
)
async def test_waiting_messages_follow_the_runtime_pod(spec, change, want):
    harness = await Harness(runtime_pod(), run("a", **spec), run("b", **spec), standing=False).start()

    async def shown():
        await harness.drive()
        await harness.advance(2.0)
        return [want in harness.status(name)["message"] for name in "ab"]

    assert await shown() == [False, False]
    await change(harness)
    assert await shown() == [True, True]


@pytest.mark.parametrize(
    ("pod", "want"),
    [
        pytest.param(runtime_pod(), "has not claimed it yet", id="healthy"),
        pytest.param(runtime_pod(phase="Failed"), "has ended with the phase Failed", id="evicted"),
        pytest.param(runtime_pod("other"), "is gone", id="deleted"),
        pytest.param(runtime_pod(ready="False"), "RuntimePodNotReady", id="unready"),
        pytest.param(runtime_pod(stamp=ago(100)), "StaleHeartbeat", id="silent"),
    ],
)
async def test_why_names_the_state_of_the_assigned_pod(pod, want):
    harness = await Harness(pod, run(on=runtime_pod(), phase="Scheduled")).start()
    answer = await harness.inspector.explain(ExplainRequest(harness.run("a")))
    assert answer.reason == "Assigned"
    assert want in answer.notes[0]
