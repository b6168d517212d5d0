"""Reads what `kubectl apply` takes, and turns it into the steps of a simulation. It needs PyYAML, and calls no server.

    app = application.read("deploy/", namespace="shop")
    answer = client.simulate(*app.steps(), objects=app.objects)

The server places only built-in kinds, Runs and groups. So this package translates a custom object, such as a JobSet or
a RayCluster, into Jobs and PodGroups that need the same capacity. A *Pod set* is the Pods of such an object that share
one template.

Reading the input:

- `reader`: the entry point, which decides what each object means.
- `model`: the result, and the steps that it gives.
- `values`: looks up fields in manifests that were not validated.
- `fields`: warns of misspelled and misplaced fields.

Translating custom objects:

- `kinds`: the descriptions of custom kinds, from `kinds.yaml`.
- `operators`: adds the containers and labels that an operator would add.
- `trainer`: turns a TrainJob into a JobSet.
- `pod_sets`: finds the templates and their counts.
- `gangs`: turns Pod sets into Jobs and PodGroups. `labels` gives their Pods the operator's labels.
- `gang_order`, `queues`: add caveats about the start order of a gang, and about other projects' quotas.

Helm upgrades:

- `helm`: reads a release, and picks what its upgrade changes.
- `helm_needs`: finds the ConfigMaps, Secrets and other objects that a workload's Pods need.
"""

from berth.application.model import Application, InputError, Workload
from berth.application.reader import of_manifests, read

__all__ = ["Application", "InputError", "Workload", "of_manifests", "read"]
