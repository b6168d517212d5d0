"""The objects that the tests of reports share, and an Inspector that can look them up."""

from berth_server.api.explanation import ExplainRequest
from berth_server.app.dump_records import RECORDS
from berth_server.config.file import Config
from berth_server.inspection.inspector import Inspector
from berth_server.kube.memory.lookup import FileLookup
from testkit.builders import metadata
from testkit.pods import named, node_json, pod_json, stage
from testkit.reports import reference, waiting

CREATING = pod_json("p", on="n1", phase="Pending", status=waiting())
LARGE = pod_json("p", cpu="30")
GATED = pod_json("p", gates=["kueue.x-k8s.io/admission"])
NO_QUOTA = ("QuotaReserved", False, "insufficient unused quota for cpu")


def thing(kind, name="web", version="apps/v1", labels=None, **content):
    return {"apiVersion": version, "kind": kind, "metadata": metadata(name, "ns", "", 1, labels=labels), **content}


def with_meta(whole, **fields):
    return whole | {"metadata": whole["metadata"] | fields}


def owned(pod, owner):
    return with_meta(pod, ownerReferences=[reference(owner) | {"controller": True}])


async def inspector_of(*things, lookup=FileLookup):
    harness = await stage(node_json("n1"), *things)
    return Inspector(harness.service, Config(), None, RECORDS, lookup=lookup(harness.api))


async def explained(*things, lookup=FileLookup):
    return await (await inspector_of(*things, lookup=lookup)).explain(ExplainRequest(named("p")))
