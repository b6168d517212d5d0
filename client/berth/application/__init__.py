"""Reads what `kubectl apply` takes, and turns it into the steps of a simulation. It needs PyYAML, and calls no server.

    app = application.read("deploy/", namespace="shop")
    answer = client.simulate(*app.steps(), objects=app.objects)

The server places only built-in kinds, Runs and groups. So this package translates a custom object, such as a JobSet or
a RayCluster, into Jobs and PodGroups that need the same capacity. A *Pod set* is the Pods of such an object that share
one template.

Reading the input:

- `reader`: the entry point, which decides what each object means.
- `model`: the result, and the steps that it gives.
- `values`: looks up fields in manifests that were not validated. `scope` does so with errors that name file and line.
- `fields`: warns of misspelled and misplaced fields.
- `tolerations`: adds the tolerations that an admission plugin would.

Translating custom objects:

- `kinds`: the descriptions of custom kinds, from `kinds.yaml`.
- `operators`: adds the containers and labels that an operator would add.
- `trainer`: turns a TrainJob into a JobSet.
- `pod_sets`: finds the templates and their counts.
- `substitute_jobs`: turns Pod sets into Jobs, with the operator's labels.
- `expansion`: limits those Jobs to what a request can hold.
- `gangs`: adds the PodGroups that the Jobs need.
- `gang_order`, `queues`: add caveats about the start order of a gang, and about other projects' quotas.

Helm upgrades:

- `helm`: reads a release, and picks what its upgrade changes.
- `helm_objects`: what the upgrade would do to one object.
- `helm_needs`: warns if the upgrade deletes an object that a workload's Pods need, or creates it too late.
"""

from berth.application.model import Application, InputError, Workload
from berth.application.reader import of_manifests, read

__all__ = ["Application", "InputError", "Workload", "of_manifests", "read"]
