"""Starts a service on some objects, and asks its Inspector to explain a Pod or a Run."""

from typing import Any

from berth_server.api.explanation import ExplainRequest, ExplainResult
from berth_server.api.requests import ExistingItem
from berth_server.app.dump_records import RECORDS
from berth_server.config.file import Config
from berth_server.framework.kinds import Kinds
from berth_server.groups.model.objects import follows
from berth_server.inspection.inspector import Inspector
from berth_server.kinds.pod.kind import pod_kind
from berth_server.kube.memory.lookup import FileLookup
from testkit.harness import Harness, new_metrics
from testkit.pods import ENGINES, POD_PROFILE, SCHEDULING, named, node_json, stage
from testkit.remedies import CONTROL_PLANE

KINDS = Kinds([pod_kind(SCHEDULING)], follows(pod_group="v1", composite_pod_group="v1"))
METRICS = new_metrics(KINDS, POD_PROFILE)


async def inspector_of(*things, lookup=FileLookup):
    harness = await stage(node_json("n1"), *things)
    return Inspector(harness.service, Config(), None, RECORDS, lookup=lookup(harness.api))


async def explained(*things, lookup=FileLookup):
    return await (await inspector_of(*things, lookup=lookup)).explain(ExplainRequest(named("p")))


def started(objects):
    return Harness(*objects, kinds=KINDS, engines=ENGINES, metrics=METRICS).start()


async def why(*objects, name="p"):
    harness = await started([node_json("control", cpu="64", taints=[CONTROL_PLANE]), *objects])
    return await harness.inspector.explain(ExplainRequest(named(name)))


async def explain(harness: Harness, name: str = "r", **more: Any) -> ExplainResult:
    return await harness.inspector.explain(ExplainRequest(ExistingItem("Run", "ns", name), **more))
