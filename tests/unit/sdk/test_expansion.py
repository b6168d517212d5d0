"""Custom workloads that no request could hold are refused while they are read, for the CLI, the SDK and the UI."""

import pytest

from berth import application

SMALL = {"spec": {"containers": [{"name": "c"}]}}
LARGE = {"spec": {"containers": [{"name": "c", "args": ["x" * 2**16]}]}}
GANGS, BYTES = "more than 1,000 replicas with a topology", "more than the 4 MiB of a request"


def custom(group, kind, annotations=(), **spec):
    metadata = {"name": "app", "annotations": dict(annotations)}
    return {"apiVersion": f"{group}/v1", "kind": kind, "metadata": metadata, "spec": spec}


def job_set(jobs, replicas, template=SMALL):
    job = {"name": "w", "replicas": replicas, "template": {"spec": {"template": template}}}
    exclusive = {"alpha.jobset.sigs.k8s.io/exclusive-topology": "rack"}
    return custom("jobset.x-k8s.io", "JobSet", exclusive, replicatedJobs=[job] * jobs)


def leader_worker_set(replicas):
    exclusive, group = {"leaderworkerset.sigs.k8s.io/exclusive-topology": "rack"}, {"size": 2, "workerTemplate": SMALL}
    return custom(
        "leaderworkerset.x-k8s.io", "LeaderWorkerSet", exclusive, replicas=replicas, leaderWorkerTemplate=group
    )


def train_jobs(count, template):
    runtime = custom("trainer.kubeflow.org", "ClusterTrainingRuntime", template=template)
    return [runtime, *[custom("trainer.kubeflow.org", "TrainJob", runtimeRef={"name": "app"})] * count]


RAY = custom(
    "ray.io",
    "RayCluster",
    headGroupSpec={"template": SMALL},
    workerGroupSpecs=[{"replicas": 1, "template": LARGE}] * 99,
)


@pytest.mark.one_in(5)
@pytest.mark.parametrize(
    ("manifests", "want"),
    [
        pytest.param([job_set(400, 1000)], rf"JobSet/app: spec.replicatedJobs\[1\].*{GANGS}", id="jobs-times-replicas"),
        pytest.param([job_set(1, 600)] * 2, GANGS, id="objects-times-replicas"),
        pytest.param([job_set(1, 1000, LARGE)], BYTES, id="replicas-times-template"),
        pytest.param([leader_worker_set(2**31 - 1)], GANGS, id="groups"),
        pytest.param([RAY], rf"RayCluster/app: spec.workerGroupSpecs.*{BYTES}", id="shared-template"),
        pytest.param(train_jobs(99, job_set(1, 99)), f"TrainJob/app: .*{GANGS}", id="jobs-times-runtime"),
        pytest.param(train_jobs(99, job_set(1, 0, LARGE)), BYTES, id="runtime-without-pods"),
    ],
)
def test_too_many_copies_are_refused(manifests, want):
    with pytest.raises(application.InputError, match=want):
        application.of_manifests(manifests)


@pytest.mark.costly
@pytest.mark.parametrize("manifest", [job_set(2, 500), leader_worker_set(1000)], ids=["job-set", "leader-worker-set"])
def test_as_many_gangs_as_a_request_has_steps_are_accepted(manifest):
    assert len(application.of_manifests([manifest]).steps()) == 1000
