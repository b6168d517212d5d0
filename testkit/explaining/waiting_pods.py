"""Pods that wait, each for another cause, and the rules and taints that make a Pod wait."""

from testkit.explaining.controllers import APP
from testkit.explaining.remedies import REQUIRED
from testkit.explaining.reports import waiting
from testkit.explaining.troubles import with_metadata
from testkit.objects.volumes import HOSTNAME
from testkit.pods import node_json, pod_json

CREATING = pod_json("p", on="n1", phase="Pending", status=waiting())
LARGE = pod_json("p", cpu="30")
GATED = pod_json("p", gates=["kueue.x-k8s.io/admission"])
NO_QUOTA = ("QuotaReserved", False, "insufficient unused quota for cpu")
GANG_METADATA = {"labels": {"berth.dev/pod-group-name": "g"}, "annotations": {"berth.dev/min-count": "2"}}
BESIDE_LOADER = {
    "runAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {"labelSelector": {"matchLabels": {"app": "loader"}}, "topologyKey": "kruntimes.io/runtime-pod"}
        ]
    }
}
ZONE = "topology.kubernetes.io/zone"
APART = {"podAntiAffinity": {REQUIRED: [{"labelSelector": {"matchLabels": APP}, "topologyKey": HOSTNAME}]}}


def gang_members(**spec):
    return [with_metadata(pod_json(name, **spec), **GANG_METADATA) for name in "pq"]


MEMBER_P, MEMBER_Q = gang_members(cpu="2")


def tainted(name, key, labels=None):
    return node_json(name, labels=labels, taints=[{"key": key, "effect": "NoSchedule"}])
