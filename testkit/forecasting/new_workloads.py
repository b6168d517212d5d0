"""Builds workloads that do not exist yet, and the policies that admission applies to their Pods."""

CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
SYSTEM_CLASS = {"kind": "PriorityClass", "metadata": {"name": "system-node-critical"}, "value": 2_000_001_000}


def workload(kind="Deployment", container=None, **spec):
    template = {"spec": {"containers": [{"name": "c", **(container or {})}], **spec}}
    return {"kind": kind, "metadata": {"name": "w"}, "spec": {"replicas": 9, "template": template}}


def policy(kind, **content):
    """Build an object named `p`, such as a LimitRange or a ResourceQuota."""
    return {"kind": kind, "metadata": {"name": "p"}, **content}


def stateful_set():
    """Each of its two Pods has a claim named data-w-N."""
    spec = {"replicas": 2, "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": CLAIM}]}
    return workload("StatefulSet") | {"spec": workload()["spec"] | spec}
