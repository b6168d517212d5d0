"""Builds the allocator's index of devices from manifests, for tests of the allocator without a service."""

import json

import msgspec

from berth_server.kinds.pod.devices import stored
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.model.node import candidate_of
from berth_server.kinds.pod.model.objects import Node
from berth_server.kinds.pod.model.pod_item import item_of
from berth_server.objects.decode import Decoder
from berth_server.state.cluster import ClusterState
from testkit.objects.decoded import decoded_pod
from testkit.pods import node_json, pod_json

DECODER = Decoder([stored.ResourceSlice, stored.DeviceClass, stored.DeviceTaintRule, stored.ResourceClaim])
STATE = ClusterState()
STATE.put_candidate(candidate_of(msgspec.convert(node_json(), Node)), monotonic=0, wall=0)
VIEW = STATE.view(item_of(decoded_pod(pod_json())))


def related(manifests):
    """Decode the manifests of the kinds that the index reads, and skip the others."""
    known = [each for each in manifests if each["kind"] in DECODER]
    return [stored.device_related_of(DECODER.decode(each["kind"], json.dumps(each).encode())) for each in known]


def index_of(manifests):
    index = DeviceIndex()
    for each in related(manifests):
        index.apply(None, each)
    return index


def site_of(index):
    """Return the devices that the only Node can reach."""
    return index.site_map(VIEW).site(0)


def device_object(kind, **spec):
    return {"kind": kind, "metadata": {"name": "x"}, "spec": spec}


def slice_of(devices, driver="d"):
    pool = {"name": "p", "resourceSliceCount": 1}
    return device_object("ResourceSlice", driver=driver, pool=pool, allNodes=True, devices=devices)
