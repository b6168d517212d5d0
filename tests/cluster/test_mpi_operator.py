"""The gangs of the real MPI operator, on API servers with the default feature gates."""

import pytest

from testkit.cluster.api import admin
from testkit.cluster.berth import serving
from testkit.cluster.configs import PREEMPTING
from testkit.cluster.controllers import controlling
from testkit.cluster.creating import create_priority_class
from testkit.cluster.gang_story import PRIORITY_CLASS, SIZE, GangStory
from testkit.cluster.gates import admission_flags
from testkit.cluster.mpi_operator import operating
from testkit.groups.declared_gangs import TOPOLOGY_KEY

pytestmark = [pytest.mark.cluster, pytest.mark.mpi_operator]


class MPIJobs:
    """A launcher and three workers. The operator adds the scheduler's name, the PodGroup and its label."""

    def __init__(self, api):
        self.api = api

    async def submit(self, namespace, name, template, key):
        template = template | {"metadata": template["metadata"] | {"annotations": {TOPOLOGY_KEY: key} if key else {}}}
        roles = {"Launcher": 1, "Worker": SIZE - 1}
        spec = {"mpiReplicaSpecs": {role: {"replicas": count, "template": template} for role, count in roles.items()}}
        job = {"apiVersion": "kubeflow.org/v2beta1", "kind": "MPIJob", "metadata": {"name": name}, "spec": spec}
        await self.api.send("POST", f"/apis/kubeflow.org/v2beta1/namespaces/{namespace}/mpijobs", job)

    async def replace(self, pod):
        """The operator does."""


@pytest.mark.parametrize("release", ["1.38", "1.34"])
async def test_an_mpi_job_is_a_gang(bare_cluster_of, release):
    """The launcher is a Job, so the Job controller runs too."""
    cluster = bare_cluster_of(release, flags=admission_flags("ServiceAccount"))
    with controlling(cluster, "job"), operating(cluster):
        async with admin(cluster) as api, serving(cluster.kubeconfig(), config=PREEMPTING):
            await create_priority_class(api, PRIORITY_CLASS)
            await GangStory(api, await api.new_namespace(), MPIJobs(api)).run()
