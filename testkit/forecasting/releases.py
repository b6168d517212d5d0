"""Builds the new version of a workload, and what the old version has left in the cluster: Pods, claims and quota."""

from berth.application.values import put
from testkit.forecasting.new_workloads import policy
from testkit.pods import pod_json

LABELS = {"app": "w"}
NO_DOWNTIME = {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
DATA = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
RECREATE = {"type": "Recreate"}
UNBOUND = [
    policy("CSIDriver", spec={}),
    policy("StorageClass", provisioner="p", volumeBindingMode="WaitForFirstConsumer"),
    {
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data", "namespace": "ns"},
        "spec": {"storageClassName": "p", "accessModes": ["ReadWriteOnce"]},
    },
]
"""The claim `data`, which waits for its first consumer, with its class and its driver."""


def template(cpu, image="new", **resources):
    container = {"name": "c", "image": image, "resources": {"requests": {"cpu": cpu}, **resources}}
    return {"metadata": {"labels": LABELS}, "spec": {"containers": [container]}}


def release(kind="Deployment", cpu="3", name="w", **spec):
    """Build the new version of a workload with two replicas."""
    spec = {"replicas": 2, "selector": {"matchLabels": LABELS}, "template": template(cpu), **spec}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, "namespace": "ns"}, "spec": spec}


def running(kind="Deployment", cpu="3", name="w", nodes=("n1", "n2")):
    """Return one Pod on each Node."""
    controller = {"kind": "ReplicaSet", "name": f"{name}-old"} if kind == "Deployment" else {"kind": kind, "name": name}
    owners = [{"apiVersion": "apps/v1", "controller": True, **controller}]
    labels = LABELS | {"pod-template-hash": "old"}
    pods = (pod_json(f"{name}-{index}", cpu=cpu, on=node, labels=labels) for index, node in enumerate(nodes))
    return [put(pod, ("metadata", "ownerReferences"), owners) for pod in pods]


def quota(limit, hard, used):
    """Build a stored ResourceQuota with one limit."""
    stored = policy("ResourceQuota", spec={"hard": {limit: hard}}, status={"used": {limit: used}})
    return put(stored, ("metadata", "namespace"), "ns")


RAY = release() | {
    "apiVersion": "ray.io/v1",
    "kind": "RayCluster",
    "spec": {"headGroupSpec": {"template": template("3")}},
}


def changed(things, path, value):
    """Return copies of the objects in which the field at a dotted path has the value."""
    return [put(thing, tuple(path.split(".")), value) for thing in things]


def job(hook=""):
    return {
        "kind": "Job",
        "metadata": {"name": "job", "namespace": "ns", "annotations": {"helm.sh/hook": hook}},
        "spec": {"parallelism": 2, "template": template("1")},
    }


def stored_set(cpu, **spec):
    """Build the ReplicaSet of the old version."""
    return release("ReplicaSet", name="w-old", template=template(cpu, "main:1"), **spec)


CRON = job() | {
    "kind": "CronJob",
    "metadata": {"name": "job", "namespace": "ns"},
    "spec": {"jobTemplate": {"spec": job()["spec"]}},
}
ONE = running(cpu="1", nodes=["n1"])
"""The Pod that the old version runs on n1."""


def claims(size, **spec):
    """Build the volumeClaimTemplates of a StatefulSet."""
    return [{"metadata": {"name": "data"}, "spec": {"resources": {"requests": {"storage": size}}, **spec}}]
