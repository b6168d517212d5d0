"""Builds the Nodes, Pods and workloads about which tests ask `berth why` on a real cluster."""

from testkit.explaining.remedies import REQUIRED
from testkit.objects.volumes import HOSTNAME
from testkit.pods import node_json, pod_json

GPU = "nvidia.com/gpu"
APP = {"app": "web"}
OF_APP = {"labelSelector": {"matchLabels": APP}}
APART = {"podAntiAffinity": {REQUIRED: [OF_APP | {"topologyKey": HOSTNAME}]}}
GPU_TAINT = {"key": GPU, "value": "present", "effect": "NoSchedule"}


def worker(name="w1", cpu="4", *, has=None, condition=None, **spec):
    """Build a Node that `has` further resources, and may have one condition."""
    whole = node_json(name, cpu=cpu, **spec)
    whole["status"]["allocatable"] |= has or {}
    whole["status"] |= {"conditions": [condition]} if condition else {}
    return whole


def app_pod(name="p", cpu="1", *, needs=None, port=0, scheduler="default-scheduler", **spec):
    """Build a Pod for kube-scheduler that `needs` further resources, and may use a host port."""
    whole = pod_json(name, cpu=cpu, scheduler=scheduler, **spec)
    main = whole["spec"]["containers"][0]
    main["resources"] |= {"limits": needs} if needs else {}
    main |= {"ports": [{"containerPort": port, "hostPort": port}]} if port else {}
    return whole


def workload(kind, count, cpu="1", *, of_pod=None, **more):
    template = {
        "metadata": {"labels": APP},
        "spec": app_pod(cpu=cpu, terminationGracePeriodSeconds=0, **of_pod or {})["spec"],
    }
    if kind == "Job":
        template["spec"]["restartPolicy"] = "Never"
        version, spec = "batch/v1", {"parallelism": count}
    else:
        version, spec = "apps/v1", {"replicas": count, "selector": {"matchLabels": APP}}
    return {
        "apiVersion": version,
        "kind": kind,
        "metadata": {"name": "web"},
        "spec": spec | {"template": template} | more,
    }


def node_affinity(key, *values):
    term = {"matchExpressions": [{"key": key, "operator": "In", "values": list(values)}]}
    return {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}}
