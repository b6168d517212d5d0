"""A plugin that fails for one item on one Node fails only the answers about that item, and the Node is named."""

import json

import numpy as np
import pytest

from berth import inline_group, whatif
from berth.plugins import ArrayScore, Filter, Score
from berth.v1.simulation_pb2 import SimulateRequest
from berth_server.api.errors import Reason
from berth_server.api.explanation import ExplainPendingRequest
from berth_server.api.requests import ExistingItem, PlanRequest
from berth_server.api.results import Fits
from berth_server.auth.redaction import redact_pending_cause, redact_step_result
from berth_server.framework.extension_points import CustomPluginError
from berth_server.rpc.codec.simulation import simulate_request
from testkit.builders import as_submitted
from testkit.calls.simulating import simulate
from testkit.cli import Cluster
from testkit.fakes.clock import no_pause
from testkit.groups.group_objects import member_pod, pod_group
from testkit.plugins.samples import ANSWERS, BAD, READS, failing, plugin
from testkit.plugins.staging import config_of, decide, installed, stage
from testkit.pods import node_json, pod_json

# The first Node is too small, so the plugin's candidates are not the pool's rows.
NODES = [node_json("n0", cpu="0"), node_json("n1"), node_json("n2", labels={"odd": "yes"}), node_json("n3")]
PODS = [pod_json("bad", labels=BAD), pod_json("good"), pod_json("large", cpu="99")]
WANT = "plugin P: ValueError: odd (on n2)"


@pytest.fixture(params=ANSWERS, ids=lambda base: base.__name__)
async def harness(request):
    return await stage([failing(request.param)], *NODES, *PODS)


async def test_explain_pending_has_a_cause_for_the_failure(harness):
    answer = await harness.inspector.explain_pending(ExplainPendingRequest())
    causes = {cause.items[0].name: cause for cause in answer.causes}
    assert {name: cause.reasons for name, cause in causes.items()} == {
        "bad": ("SchedulerError",),
        "good": ("PendingEvaluation",),
        "large": ("InsufficientCPU",),
    }
    assert (causes["bad"].summary, causes["bad"].example.reason) == (WANT, "SchedulerError")
    assert "n2" not in repr(redact_pending_cause(causes["bad"]))


@pytest.mark.parametrize("dry_run", [True, False], ids=["dry run", "reserving"])
async def test_plan_batch_has_one_failure(harness, dry_run):
    batch = [PlanRequest(ExistingItem("Pod", "ns", name), "me", dry_run=dry_run) for name in ("bad", "good")]
    bad, good = await harness.service.plan_batch(batch)
    assert (bad.reason, bad.message) == (Reason.INTERNAL, WANT)
    assert isinstance(good.result, Fits) if dry_run else good.reservation_id


async def test_simulate_fails_one_step(harness):
    bad, good = as_submitted(pod_json("x")), as_submitted(pod_json("y"))
    bad["metadata"]["labels"] = BAD
    failed, placed = await simulate(harness, whatif.step(bad), whatif.step(good))
    assert (failed.placed, failed.reason, failed.message) == (0, "SchedulerError", WANT)
    assert placed.placed == 1


@pytest.mark.parametrize("is_gang", [False, True], ids=["Pod", "gang"])
async def test_a_redacted_simulation_does_not_name_the_node(is_gang):
    harness = await stage([failing(Filter)], *NODES)
    bad = as_submitted(member_pod("x"))
    bad["metadata"]["labels"] = BAD
    if not is_gang:
        del bad["spec"]["schedulingGroup"]
    step = whatif.step(inline_group(pod_group(), (bad, 2)) if is_gang else bad)
    question = await simulate_request(SimulateRequest(steps=[step]), no_pause(), deadline=None)
    (result,) = (await harness.inspector.simulate(question)).results
    assert WANT in result.verdict.message
    assert result.pools
    assert "n2" not in repr(redact_step_result(result))


async def test_a_failure_on_several_nodes_together_names_none():
    harness = await stage([plugin(ArrayScore, lambda *_: np.ones(1), READS)], *NODES, pod_json())
    with pytest.raises(CustomPluginError, match=r"an array of 2 numbers$"):
        decide(harness)


@pytest.mark.parametrize("base", [Filter, Score])
def test_why_lists_the_other_causes_too(tmp_path, base):
    broken = failing(base)
    gang = [pod_group(), member_pod("m1"), member_pod("m2", labels=BAD)]
    (tmp_path / "config.json").write_text(json.dumps(config_of(broken)))
    with installed(broken):
        result = Cluster(tmp_path, *NODES, *PODS, *gang).ask("why", "-A", "--config", str(tmp_path / "config.json"))
    assert result.exit_code == 0
    assert WANT in result.stdout
    assert "insufficient cpu" in result.stdout
