"""The code does what the table of kube-scheduler's rules says. tests/cluster checks that the table is complete."""

import msgspec
import pytest

from berth_server.kinds.pod import preemption
from berth_server.kinds.pod.devices import objects as devices
from berth_server.kinds.pod.devices import stored as stored_module
from berth_server.kinds.pod.model import objects
from berth_server.objects.changes import ChangeKind
from testkit.builders import metadata
from testkit.objects.devices import allocated, device_claim, device_class, device_slice, results_of, uses
from testkit.pods import POD_PROFILE, claim_json, node_json, pod_json
from testkit.property.pod_service import PodService
from tools.generators import feature_gates
from tools.generators.scheduler_rules import PAGE, SCHEMAS, page, rules

PLUGINS = rules("plugins")
NODE = node_json(labels={"topology.kubernetes.io/zone": "a"})
WEB = {"labelSelector": {"matchLabels": {"app": "web"}}}
PORT = [{"name": "main", "ports": [{"hostPort": 80}]}]
WAITING_CLAIM = claim_json("data") | {"spec": {"storageClassName": "late"}}
LATE = {
    "kind": "StorageClass",
    "metadata": metadata("late", "", "late", 1),
    "volumeBindingMode": "WaitForFirstConsumer",
}
DATA = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]


def stored(labels=None, modes=("ReadWriteOnce",), **spec):
    """Return the claim `data`, and the CSI volume that it is bound to."""
    claim = claim_json("data", "pv")
    claim["spec"]["accessModes"] = list(modes)
    claim["metadata"]["annotations"] = {"pv.kubernetes.io/bind-completed": "yes"}
    spec["csi"] = {"driver": "disk", "volumeHandle": "1"}
    return [claim, {"kind": "PersistentVolume", "metadata": metadata("pv", "", "pv", 1, labels=labels), "spec": spec}]


NO_SLOTS = {
    "kind": "CSINode",
    "metadata": metadata("n1", "", "csi", 1),
    "spec": {"drivers": [{"name": "disk", "allocatable": {"count": 0}}]},
}
# For each filter of kube-scheduler: a cluster, a Pod, and the reason with which the filter rejects the Node n1.
REJECTIONS = {
    "NodeName": ([NODE, node_json("n2")], {"on": "n2", "phase": "Pending"}, "OtherNode"),
    "NodeUnschedulable": ([node_json(unschedulable=True)], {}, "NodeUnschedulable"),
    "TaintToleration": ([node_json(taints=[{"key": "k", "effect": "NoSchedule"}])], {}, "UntoleratedTaint"),
    "NodeAffinity": ([NODE], {"nodeSelector": {"disk": "ssd"}}, "NodeAffinity"),
    "NodePorts": ([NODE, pod_json("other", on="n1", containers=PORT)], {"containers": PORT}, "PortsTaken"),
    "NodeResourcesFit": ([NODE], {"cpu": "3"}, "InsufficientCPU"),
    "VolumeRestrictions": (
        [NODE, *stored(modes=["ReadWriteOncePod"]), pod_json("other", on="n1", volumes=DATA)],
        {"volumes": DATA},
        "ClaimInUse",
    ),
    "NodeVolumeLimits": ([NODE, *stored(), NO_SLOTS], {"volumes": DATA}, "TooManyVolumes"),
    "VolumeBinding": ([NODE, WAITING_CLAIM, LATE], {"volumes": DATA}, "NoVolumeToBind"),
    "VolumeZone": ([NODE, *stored({"topology.kubernetes.io/zone": "b"})], {"volumes": DATA}, "VolumeZone"),
    "PodTopologySpread": (
        [NODE],
        {
            "topologySpreadConstraints": [
                WEB | {"topologyKey": "rack", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
            ]
        },
        "MissingTopologyLabel",
    ),
    "InterPodAffinity": (
        [NODE],
        {"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [WEB | {"topologyKey": "k"}]}}},
        "PodAffinity",
    ),
    "DynamicResources": (
        [NODE, device_class(), device_claim("c")],
        {"resourceClaims": uses("c")},
        "InsufficientDevices",
    ),
    "NodeDeclaredFeatures": ([NODE], {"hostNetwork": True, "hostUsers": False}, "MissingFeature"),
}
# For each plugin that is a caveat: a cluster and a Pod that the plugin would act on.
CAVEATS = {
    "DefaultPreemption": ([NODE, pod_json("other", on="n1", cpu="2")], {"priority": 1}),
}


async def evaluate(cluster, spec):
    service = PodService()
    service.translate([each for each in (*cluster, pod_json(**spec)) if each["kind"] in service.kinds])
    return await service.evaluate("ns", "a")


def test_the_table_names_the_plugins_of_the_default_profile():
    """Berth's filters, scores and weights are exactly those of the table, and one filter of its own."""
    assert {each.NAME for each in POD_PROFILE.filters} ^ {"NodeStandingReservations"} == {
        rule.filter for rule in PLUGINS.values() if rule.filter
    }
    scores = {rule.score: rule.weight for rule in PLUGINS.values() if rule.score}
    assert {each.NAME: weight for each, weight in POD_PROFILE.scores} == scores


@pytest.mark.parametrize("plugin", sorted({name for name, rule in PLUGINS.items() if rule.filter} | set(REJECTIONS)))
async def test_each_filter_rejects_a_node(plugin):
    """One filter of Berth may stand for several of kube-scheduler, so each of those has its own example."""
    cluster, spec, want_reason = REJECTIONS[plugin]
    verdict, diagnosis = await evaluate(cluster, spec)

    assert (verdict.rejections["n1"].plugin, verdict.rejections["n1"].reason) == (PLUGINS[plugin].filter, want_reason)
    assert not diagnosis.caveats


@pytest.mark.parametrize("plugin", sorted({name for name, rule in PLUGINS.items() if rule.caveat} | set(CAVEATS)))
async def test_each_caveat_is_in_the_answer(plugin):
    _, diagnosis = await evaluate(*CAVEATS[plugin])

    assert PLUGINS[plugin].caveat
    assert [each.partition(" ")[0] for each in diagnosis.caveats] == [plugin]


@pytest.mark.parametrize(
    ("other", "spec", "want_caveat"),
    [
        pytest.param({"cpu": "2"}, {"priority": 1}, True, id="no capacity"),
        pytest.param({"cpu": "2", "priority": -1}, {}, True, id="a negative priority"),
        pytest.param({"containers": PORT}, {"priority": 1, "containers": PORT}, True, id="a host port"),
        pytest.param({"cpu": "1"}, {"priority": 1}, False, id="the Pod fits"),
        pytest.param({"cpu": "2", "priority": 1}, {"priority": 1}, False, id="equal priorities"),
        pytest.param({"cpu": "2"}, {"priority": 1, "preemptionPolicy": "Never"}, False, id="the Pod never preempts"),
        pytest.param({"cpu": "2"}, {"priority": 1, "nodeSelector": {"a": "b"}}, False, id="no eviction helps"),
        pytest.param({"phase": "Succeeded"}, {"priority": 1, "cpu": "3"}, False, id="the other Pod has ended"),
    ],
)
async def test_preemption_is_a_caveat_only_if_it_might_help(other, spec, want_caveat):
    _, diagnosis = await evaluate([NODE, pod_json("other", on="n1", **other)], spec)

    assert diagnosis.caveats == (("DefaultPreemption (see berth preempt --dry-run)",) if want_caveat else ())


def test_a_reason_that_an_eviction_lifts_is_retried_when_a_pod_leaves():
    freeing = {ChangeKind.CAPACITY_RELEASED, ChangeKind.TARGET_REMOVED}
    reasons = [POD_PROFILE.reasons[code - 1][1] for code in POD_PROFILE.resolvable]

    assert set(reasons) == preemption._RESOLVABLE
    assert all(freeing & {hint.change for hint in POD_PROFILE.hints[reason]} for reason in reasons)


# The struct that decodes a type, if it has another name. Similar types share one.
STRUCTS = {
    "ExtraNodeAllocatableResource": objects.ExtraResources,
    "ResourceSliceSpec": devices.SliceSpec,
    "ResourcePool": devices.PoolSpec,
    "DeviceCounterConsumption": devices.CounterSet,
    **dict.fromkeys(("Counter", "CounterRequirement", "DeviceCapacity"), devices.Value),
    "Device": devices.DeviceSpec,
    "DeviceAttribute": devices.Attribute,
    "CapacityRequestPolicy": devices.RequestPolicy,
    "CapacityRequestPolicyRange": devices.ValidRange,
    "ResourceClaimSpec": stored_module.ClaimSpec,
    **dict.fromkeys(("ExactDeviceRequest", "DeviceSubRequest"), devices.ExactRequest),
    "CELDeviceSelector": devices.Expression,
    "CapacityRequirements": devices.CapacityRequests,
    "ResourceClaimStatus": devices.DeviceClaimStatus,
    "AllocationResult": devices.Allocation,
    "DeviceAllocationResult": devices.AllocatedDevices,
    "DeviceRequestAllocationResult": devices.AllocatedDevice,
    "ResourceClaimConsumerReference": devices.Consumer,
    "AllocatedDeviceStatus": devices.DeviceStatus,
}
# These fields are copied into an allocation, are shown in an explanation, or exist only in an earlier release.
ALSO_DECODED = {
    objects.PodSpec: {"runtimeClassName", "terminationGracePeriodSeconds", "workloadRef"},
    objects.NodeStatus: {"conditions"},
    objects.PodStatus: {"message"},
    objects.ContainerStatus: {"lastState", "ready", "restartCount"},
    devices.DeviceClaim: {"config"},
    devices.DeviceToleration: {"tolerationSeconds"},
    devices.AllocatedDevice: {"tolerations"},
    devices.DeviceSpec: {"nodeAllocatableResourceMappings"},
}
# This field gets its caveat from the device's `valueFrom`.
NOT_DECODED = {
    devices.AllocatedDevice: {"consumedCounters"},
}


def struct_of(schema):
    of_model = getattr(objects, schema, None) or getattr(objects, schema, None)
    return STRUCTS.get(schema) or of_model or getattr(devices, schema)


@pytest.mark.parametrize("struct", dict.fromkeys(map(struct_of, SCHEMAS)))
def test_exactly_the_relevant_fields_are_decoded(struct):
    """A field that is not decoded cannot be evaluated, and cannot cause a caveat."""
    fields = [field for schema in SCHEMAS if struct_of(schema) is struct for field in rules(schema).items()]
    relevant = {name for name, rule in fields if not (rule.irrelevant or rule.admission)}

    decoded = {each.encode_name for each in msgspec.structs.fields(struct)}

    assert decoded == (relevant | ALSO_DECODED.get(struct, set())) - NOT_DECODED.get(struct, set())


def gpu(*, slice_spec=None, counter=None, use=None, **device):
    """Return a pool with one device, which has these fields and takes all of a counter."""
    counters = {"memory": {"value": "1"}}
    consumed = {"counterSet": "card", "counters": counters} | (use or {})
    own, shared = device_slice("n1", consumesCounters=[consumed], **device), device_slice("n1", 0)
    own["spec"] |= slice_spec or {}
    shared["metadata"] |= {"name": "counters", "uid": "counters"}
    shared["spec"]["sharedCounters"] = [{"name": "card", "counters": {"memory": counters["memory"] | (counter or {})}}]
    for part in (own, shared):
        part["spec"]["pool"]["resourceSliceCount"] = 2
    return [own, shared]


CLAIM = device_claim("c")
DERIVED = {"deviceClassName": "gpu", "derivedAttributes": [{"name": "a/b", "expression": "1"}]}
LISTED = CLAIM | {"spec": {"devices": {"requests": [{"name": "gpu", "firstAvailable": [DERIVED | {"name": "a"}]}]}}}
FROM_CAPACITY = [CLAIM, *gpu(use={"counters": {"memory": {"valueFrom": {"capacityName": "memory"}}}})]
CONSUMER = allocated(device_claim("other"), "n1")
results_of(CONSUMER)[0]["consumedCounters"] = [{"counterSet": "card", "counters": {"memory": "1"}}]
# For each field of a slice or claim that is a caveat: the claim `c` and a pool, one of which has the field.
DEVICE_CAVEATS = {
    "Counter.consumptionPolicy": [CLAIM, *gpu(counter={"consumptionPolicy": {"default": "1"}})],
    "Device.nodeAllocatableResources": [CLAIM, *gpu(nodeAllocatableResources={"cpu": {"mapping": {}}})],
    "DeviceCounterConsumption.compatibilityGroups": [CLAIM, *gpu(use={"compatibilityGroups": ["a"]})],
    "CounterRequirement.valueFrom": FROM_CAPACITY,
    "DeviceRequestAllocationResult.consumedCounters": [*FROM_CAPACITY, CONSUMER],
    "ExactDeviceRequest.derivedAttributes": [device_claim("c", **DERIVED), *gpu()],
    "DeviceSubRequest.derivedAttributes": [LISTED, *gpu()],
}
FIELD_CAVEATS = {f"{schema}.{name}" for schema in SCHEMAS for name, rule in rules(schema).items() if rule.caveat}


@pytest.mark.parametrize("field", sorted((FIELD_CAVEATS | set(DEVICE_CAVEATS)) - {"PodSpec.preemptionPolicy"}))
async def test_each_device_field_that_is_a_caveat_is_in_the_answer(field):
    """The caveat says that the field is not GA, which must be so in Kubernetes' sources."""
    _, diagnosis = await evaluate([NODE, device_class(), *DEVICE_CAVEATS[field]], {"resourceClaims": uses("c")})

    (caveat,) = diagnosis.caveats
    assert field in FIELD_CAVEATS
    assert "not GA" in caveat
    assert {gate["stage"] for gate in feature_gates.stored()[field].values()} <= {"Alpha", "Beta"}


async def test_the_same_device_without_such_a_field_has_no_caveat():
    verdict, diagnosis = await evaluate([NODE, device_class(), CLAIM, *gpu()], {"resourceClaims": uses("c")})

    assert (verdict.rejections, diagnosis.caveats) == ({}, ())


def test_the_page_is_up_to_date():
    assert PAGE.read_text() == page(), "run make rules-docs"
