"""Builds the manifests of applications that operators run, such as a RayCluster or an MPIJob."""

POD = {"spec": {"containers": [{"name": "node", "resources": {"requests": {"cpu": "1"}}}]}}
MEMBER = {"metadata": {"labels": {"scheduling.x-k8s.io/pod-group": "x"}}, **POD}
RAY = {
    "headGroupSpec": {"template": POD},
    "workerGroupSpecs": [{"replicas": 9, "maxReplicas": 2, "numOfHosts": 2, "template": POD}],
}
STEP = {"metadata": {"labels": {"trainer.kubeflow.org/trainjob-ancestor-step": "trainer"}}, "spec": {"template": POD}}


def manifest_of(version, kind, spec, **metadata):
    """Return a manifest named x."""
    return {"apiVersion": version, "kind": kind, "metadata": {"name": "x", **metadata}, "spec": spec}


def deployment(replicas, **metadata):
    """Return a Deployment whose Pods need one CPU each."""
    return manifest_of("apps/v1", "Deployment", {"replicas": replicas, "template": POD}, **metadata)


def volcano(replicas, **spec):
    """Return a Volcano Job with one task."""
    return manifest_of("batch.volcano.sh/v1alpha1", "Job", {"tasks": [{"replicas": replicas, "template": POD}], **spec})


def job(size, template):
    """Return a Job."""
    return manifest_of("batch/v1", "Job", {"parallelism": size, "template": template})


TORCH = manifest_of(
    "kubeflow.org/v1",
    "PyTorchJob",
    {"pytorchReplicaSpecs": {"Master": {"template": POD}, "Worker": {"replicas": 2, "template": POD}}},
)


def mpi(**worker):
    """Return an MPIJob whose launcher has no count."""
    sets = {"Launcher": {"template": POD}, "Worker": {"template": POD, **worker}}
    return manifest_of("kubeflow.org/v2beta1", "MPIJob", {"mpiReplicaSpecs": sets})
