"""A simulation refuses exactly the Pods and claims that a real API server refuses in a dry run."""

import json
import os
from collections import Counter
from random import Random

import pytest

from berth import whatif
from berth.v1 import simulation_pb2 as pb
from berth_server.api.ports import KubeError
from berth_server.api.verdict import VerdictCode
from berth_server.rpc.codec.simulation import simulate_request
from testkit.cluster import refusals
from testkit.cluster.api import admin
from testkit.cluster.gates import admission_flags
from testkit.cluster.processes import running
from testkit.cluster.realistic.objects import Objects, eventually
from testkit.fakes.clock import no_pause
from testkit.pods import node_json, stage
from testkit.seeds import base_seed

MANIFESTS = int(os.environ.get("BERTH_REFUSED_MANIFESTS") or 600)
NAMESPACES = [f"n{number}" for number in range(40)]
FULL = {"hard": {"pods": "0"}, "used": {"pods": "0"}}
PROBE = {"kind": "ResourceQuota", "metadata": {"name": "p", "namespace": "probe"}, "spec": {"hard": FULL["hard"]}}

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.timeout(600 + MANIFESTS)]


async def test_refusals_agree_with_dry_runs(binaries, tmp_path_factory):
    rng, folder = Random(base_seed()), tmp_path_factory.mktemp("refusals")
    policies = [policy for namespace in NAMESPACES for policy in refusals.policies(rng, namespace)]
    manifests = [refusals.probe_pod("default", **fields) for fields in refusals.SCHEDULING_FIELDS]
    manifests += [refusals.manifest(rng, rng.choice(NAMESPACES)) for _ in range(MANIFESTS)]
    with running(binaries, folder, folder / "none", flags=admission_flags()) as cluster:
        async with admin(cluster) as api:
            objects = Objects(api)
            await objects.discover()
            namespaces = [{"kind": "Namespace", "metadata": {"name": name}} for name in ("probe", *NAMESPACES)]
            for raw in (*namespaces, PROBE, *refusals.SHARED, *policies):
                await objects.create(raw)
            # No controller writes the status. Admission reads a cache, which has all once it has the last write.
            for raw in (*policies, PROBE | {"status": FULL}):
                if "status" in raw:
                    await objects.patch(raw, {"status": raw["status"]}, "/status")
            await eventually("the cache of quotas", lambda: _refusal(api, objects, refusals.probe_pod("probe")))
            things = await objects.listed("Namespace", "LimitRange", "ResourceQuota", "PriorityClass", "RuntimeClass")
            real = [await _refusal(api, objects, manifest) for manifest in manifests]
    harness, different = await stage(node_json(), *things), []
    for manifest, want in zip(manifests, real, strict=True):
        got = await _predicted(harness, manifest)
        if bool(got) != bool(want):
            different.append(f"{json.dumps(manifest)}\n  predicted: {got}\n  real: {want}")
    await harness.service.stop()
    assert not different, "\n".join(different)
    seen = Counter((manifest["kind"], bool(want)) for manifest, want in zip(manifests, real, strict=True))
    assert len(seen) == 6, seen


async def _refusal(api, objects, manifest):
    root, plural = objects.served[manifest["kind"]]
    try:
        await api.send("POST", f"{root}/namespaces/{manifest['metadata']['namespace']}/{plural}?dryRun=All", manifest)
    except KubeError as error:
        return str(error)
    return ""


async def _predicted(harness, manifest):
    is_pod = manifest["kind"] == "Pod"
    request = pb.SimulateRequest(steps=[whatif.step(manifest if is_pod else refusals.probe_pod("default"))])
    if not is_pod:
        request.objects.add().update(manifest)
    verdict = (await harness.inspector.simulate(await simulate_request(request, no_pause(), deadline=None))).verdict
    return verdict.message if verdict.code in (VerdictCode.REFUSED, VerdictCode.INVALID) else ""
