"""What the API server would refuse does not fit. `tests/cluster/test_refusals.py` compares with a real one."""

import pytest

from berth import inline_group
from berth.application.values import put
from testkit.forecasting.asking import ask
from testkit.forecasting.new_workloads import CLAIM, SYSTEM_CLASS, policy, stateful_set, workload
from testkit.pods import pod_json

GPU = "example.com/gpu"
PORT = {"containerPort": 80, "hostPort": 81}


def asking(**resources):
    return workload(container={"resources": resources})


@pytest.mark.parametrize(
    ("manifest", "want"),
    [
        (asking(requests={GPU: 1}), f"must have a {GPU} limit that equals its request of 1"),
        (asking(requests={GPU: 1}, limits={GPU: 2}), f"must have a {GPU} limit that equals its request of 1"),
        (asking(limits={GPU: "500m"}), f"0.5 {GPU}, which must be a whole number"),
        (asking(limits={"gpu": 1}), "gpu, which is no resource"),
        (asking(limits={"hugepages-2Mi": "3Mi", "cpu": 1}), "not a whole number of pages"),
        (asking(limits={"hugepages-2Mi": "2Mi"}), "must also ask for cpu or memory"),
        (asking(claims=[{"name": "a"}]), "not in spec.resourceClaims"),
        (workload(resources={"limits": {GPU: 1}}), "which only a container can ask for"),
        (workload(container={"ports": [PORT, PORT]}), "hostPort 81/TCP is given twice"),
        (workload(container={"ports": [PORT]}, hostNetwork=True), "must equal its containerPort"),
        (workload(nodeSelector={"a": "b c"}), "is not the value of a label"),
        (workload(tolerations=[{"key": "a", "operator": "Exists", "value": "b"}]), "must have no value"),
        (workload(overhead={"cpu": 1}), "spec.overhead must be that of the Pod's RuntimeClass"),
        (workload(priority=5), "set priorityClassName instead"),
        (workload(priority=5, priorityClassName="system-node-critical"), "spec.priority must be 2000001000"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_invalid_pods(manifest, want):
    (result,) = (await ask(manifest, cluster=[SYSTEM_CLASS])).results
    assert (result.placed, result.reason) == (0, "Forbidden")
    assert want in result.message


def quota(limit, hard):
    return policy("ResourceQuota", spec={"hard": {limit: hard}})


CLASS = policy("StorageClass", provisioner="p", volumeBindingMode="WaitForFirstConsumer")
DEFAULT_CLASS = put(CLASS, ("metadata", "annotations"), {"storageclass.kubernetes.io/is-default-class": "true"})
EPHEMERAL = workload(volumes=[{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": CLAIM}}}])
SMALL_CLAIMS = policy("LimitRange", spec={"limits": [{"type": "PersistentVolumeClaim", "max": {"storage": "1Mi"}}]})
STORED = {"kind": "PersistentVolumeClaim", "metadata": {"name": "old", "namespace": "default"}, "spec": CLAIM}


@pytest.mark.parametrize(
    ("manifest", "rule", "want"),
    [
        pytest.param(stateful_set(), quota("requests.storage", "2Gi"), (1, "ExceededQuota"), id="storage"),
        pytest.param(EPHEMERAL, quota("persistentvolumeclaims", "4"), (3, "ExceededQuota"), id="count"),
        pytest.param(
            EPHEMERAL, quota("p.storageclass.storage.k8s.io/requests.storage", "4Gi"), (4, "ExceededQuota"), id="class"
        ),
        pytest.param(stateful_set(), SMALL_CLAIMS, (0, "Forbidden"), id="limit-range"),
    ],
)
async def test_the_claims_of_replicas(manifest, rule, want):
    (result,) = (await ask(manifest, objects=[rule, DEFAULT_CLASS], cluster=[STORED])).results
    assert (result.placed, result.reason) == want


@pytest.mark.parametrize(
    ("name", "size", "want"), [("new", "1Gi", 0), ("new", "2Gi", 1), ("old", "2Gi", 0), ("old", "3Gi", 1)]
)
async def test_a_claim_of_the_input_counts_even_if_no_pod_uses_it(name, size, want):
    claim = put(put(STORED, ("metadata", "name"), name), ("spec", "resources", "requests", "storage"), size)
    answer = await ask(pod_json(), objects=[claim, quota("requests.storage", "2Gi")], cluster=[STORED])
    assert (answer.fits, [result.reason for result in answer.refused]) == (not want, ["ExceededQuota"] * want)


@pytest.mark.parametrize(
    ("is_shared", "hard", "want"), [(False, 6, False), (False, 5, True), (True, 2, False), (True, 1, True)]
)
async def test_a_claim_template_counts_for_each_pod_or_once_for_its_group(is_shared, hard, want):
    requests = [{"name": "r", "exactly": {"deviceClassName": "gpu", "count": 2}}]
    claims = [{"name": "c", "resourceClaimTemplateName": "p"}]
    objects = [
        policy("ResourceClaimTemplate", spec={"spec": {"devices": {"requests": requests}}}),
        quota("gpu.deviceclass.resource.k8s.io/devices", hard),
    ]
    group = policy(
        "PodGroup", spec={"schedulingPolicy": {"gang": {"minCount": 3}}, "resourceClaims": claims * is_shared}
    )
    members = put(workload(resourceClaims=claims, schedulingGroup={"podGroupName": "p"}), ("spec", "replicas"), 3)
    (result,) = (await ask(inline_group(group, members), objects=objects)).results
    assert (result.verdict.reason == "ExceededQuota") == want
