"""Builds controllers, such as a StatefulSet or a revision of a Deployment, and the Pods that they own."""

from testkit.builders import metadata
from testkit.explaining.reports import reference
from testkit.explaining.troubles import with_metadata
from testkit.pods import pod_json

APP = {"app": "web"}


def thing(kind, name="web", version="apps/v1", labels=None, **content):
    """Build a stored object in the namespace `ns`, by default of the API group apps."""
    return {"apiVersion": version, "kind": kind, "metadata": metadata(name, "ns", "", 1, labels=labels), **content}


def owned(pod, owner):
    """Return the Pod with the object `owner` as its controller."""
    return with_metadata(pod, ownerReferences=[reference(owner) | {"controller": True}])


SET = thing("StatefulSet", spec={"selector": {"matchLabels": APP}}, status={"replicas": 0})


def replica(on="n1", owner=SET, **more):
    """Build the running Pod `p` of a controller."""
    return owned(pod_json("p", on=on, **more), owner)


def daemon_set(**spec):
    template = {"metadata": {"labels": APP}, "spec": pod_json(**spec)["spec"]}
    return thing("DaemonSet", spec={"selector": {"matchLabels": APP}, "template": template})


def controller(kind, spec, status, name="web", **labels):
    version = "batch/v1" if kind == "Job" else "apps/v1"
    meta = metadata(name, "ns", f"{kind}/{name}", 1, labels=labels)
    spec = {"selector": {"matchLabels": {"app": "web"}}} | spec
    return {"apiVersion": version, "kind": kind, "metadata": meta, "spec": spec, "status": status}


def owned_by_name(pod, kind, name="web"):
    """Return the Pod with a reference to its controller that has no UID."""
    return with_metadata(
        pod, ownerReferences=[{"apiVersion": "apps/v1", "kind": kind, "name": name, "controller": True}]
    )


def revision(serial, nodes, wanted, **spec):
    """Build a ReplicaSet of the Deployment `web` and its Pods, which are named like `v2-0`."""
    labels = APP | {"pod-template-hash": f"v{serial}"}
    template = {"metadata": {"labels": labels}, "spec": pod_json(**spec)["spec"]}
    made = controller("ReplicaSet", {"replicas": len(nodes), "template": template}, {}, f"web-v{serial}", **labels)
    counters = {"revision": serial, "desired-replicas": wanted, "max-replicas": wanted + 1}
    yield with_metadata(
        made, annotations={f"deployment.kubernetes.io/{key}": str(count) for key, count in counters.items()}
    )
    for index, on in enumerate(nodes):
        yield owned_by_name(
            pod_json(f"v{serial}-{index}", on=on, labels=labels, **spec), "ReplicaSet", f"web-v{serial}"
        )


def stateful_set(replicas, cpu, cpu_of_pod):
    template = {"metadata": {"labels": APP}, "spec": pod_json(cpu=cpu)["spec"]}
    yield controller("StatefulSet", {"replicas": replicas, "template": template}, {"updateRevision": cpu})
    yield owned_by_name(
        pod_json("web-0", cpu=cpu_of_pod, labels=APP | {"controller-revision-hash": cpu_of_pod}), "StatefulSet"
    )
