"""The Pods that Berth predicts for a manifest equal those that the real controllers and admission plugins create."""

import json
import os
from collections import Counter
from math import inf
from random import Random

import pytest

from berth import whatif
from berth.v1 import simulation_pb2 as pb
from berth.v1.simulation_pb2 import SimulateResponse
from berth_server.inspection.simulate.creator import Creator
from berth_server.inspection.simulate.limits import SimulationLimits
from berth_server.rpc.codec.responses import encoded
from berth_server.rpc.codec.simulation import simulate_request
from testkit.cluster.api import admin
from testkit.cluster.controllers import WORKLOADS, controlling
from testkit.cluster.gates import admission_flags
from testkit.cluster.processes import running
from testkit.cluster.realistic.creation import KINDS, POLICIES, placement_fields, workload
from testkit.cluster.realistic.objects import Objects, eventually
from testkit.cluster.realistic.worlds import WORKLOAD
from testkit.fakes.clock import no_pause
from testkit.oracle.pods.worlds import world
from testkit.pods import stage
from testkit.seeds import base_seed

MANIFESTS = int(os.environ.get("BERTH_CREATED_MANIFESTS") or 100)

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.timeout(600 + MANIFESTS)]


async def test_predicted_pods_equal_stored_pods(binaries, tmp_path_factory):
    rng, folder = Random(base_seed()), tmp_path_factory.mktemp("creation")
    manifests = [workload(rng, f"w{number}", KINDS[number % len(KINDS)]) for number in range(MANIFESTS)]
    with running(binaries, folder, folder / "none", flags=admission_flags()) as cluster:
        async with admin(cluster) as api:
            objects = Objects(api)
            await objects.begin()
            for each in (*POLICIES, *world(rng).nodes):
                await objects.create(each)
            await eventually("the caches of the admission plugins", lambda: _is_admitting(api))
            things = await objects.listed("Node", "Namespace", "LimitRange", "PriorityClass", "RuntimeClass")
            with controlling(cluster, *WORKLOADS):
                for each in manifests:
                    await objects.create(each)
                await eventually("the Pods of all workloads", lambda: _are_settled(objects))
                stored = await objects.listed("Pod")
    harness, compared, different = await stage(*things), Counter(), []
    for manifest in manifests:
        is_daemon = manifest["kind"] == "DaemonSet"
        real = [each for each in stored if each["metadata"]["labels"][WORKLOAD] == manifest["metadata"]["name"]]
        predicted = await _predicted(harness, manifest)
        want, got = (_sorted(pods, is_daemon=is_daemon) for pods in (real, predicted))
        assert len(got) == len(want), json.dumps(manifest)
        for one, other in zip(got, want, strict=True):
            different += [(key, one.get(key), other.get(key)) for key in one | other if one.get(key) != other.get(key)]
        compared[manifest["kind"]] += len(real)
    await harness.service.stop()
    assert not different, "\n".join(f"{key}: predicted {got}, stored {want}" for key, got, want in different)
    assert sum(compared.values()) >= MANIFESTS, compared


def _sorted(pods, *, is_daemon):
    found = [placement_fields(each, is_daemon=is_daemon) for each in pods]
    return sorted(found, key=lambda each: sorted(each["labels"].items()))


async def _predicted(harness, manifest):
    """Return as many Pods as a simulation requests, from the Creator that a simulation uses."""
    request = await simulate_request(pb.SimulateRequest(steps=[whatif.step(manifest)]), no_pause(), deadline=None)
    (result,) = encoded(SimulateResponse, await harness.inspector.simulate(request)).results
    creator = Creator(harness.service.reader, SimulationLimits(harness.clock, no_pause(), inf), lambda _: False)
    made = [(await creator.create_next(request.steps[0].what, "step")).admitted for _ in range(result.requested)]
    assert not any(each.refusal or each.caveats for each in made)
    return [json.loads(each.manifest) for each in made]


async def _is_admitting(api):
    """Whether Pods get the defaults of the policies, which the admission plugins read from caches."""
    body = {"kind": "Pod", "metadata": {"name": "probe"}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    specs = [(await api.send("POST", f"/api/v1/namespaces/{each}/pods?dryRun=All", body))["spec"] for each in "bc"]
    return all(each["priority"] and each["containers"][0]["resources"] for each in specs)


async def _are_settled(objects):
    """Whether each controller reports that it has created all its Pods."""
    for each in await objects.listed(*KINDS[:-1]):
        spec, status = each["spec"], each["status"]
        if each["kind"] == "DaemonSet":
            done = (
                status.get("observedGeneration")
                and status["currentNumberScheduled"] == status["desiredNumberScheduled"]
            )
        elif each["kind"] == "Job":
            done = status.get("active") == min(spec["parallelism"], spec["completions"])
        else:
            done = status.get("replicas") == spec["replicas"]
        if not done:
            return False
    return True
