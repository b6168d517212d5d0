"""Models of the workload controllers of Kubernetes 1.38: which Pods they create and delete, and what they wait for.

Forecasts of upgrades and drains run the models, and `berth why` asks them about rollouts. A model places nothing and
changes no state. docs/design/forecasts.md has the design.

"Follows `name`" in a docstring names the function of kubernetes/kubernetes that a rule follows. Most of these functions
are below `pkg/controller`. In reading order:

- `base`: the base classes of the models, and the Pods that a model sees.
- `chance`: decides ties, races and unknown facts, repeatably.
- `plain`, `deployment`, `stateful_set`, `daemon_set`: the models.
- `census`: the Pods and controllers of each running workload.
- `initial_models`: builds the model of such a workload as it stands now.
- `eviction`: PodDisruptionBudgets and the Eviction API.
- `kubelet`: whether a bound Pod starts, and whether a deleted one goes away.
- `refusals`: the updates of a workload that the API server refuses.
- `merging`: the fields of a running template that an upgrade may keep.

A *revision* is a string that identifies one version of a workload's Pod template. A *stored controller* is what the
state keeps of a ReplicaSet, a StatefulSet or a DaemonSet. A Pod is *outdated* if it has an earlier revision than the
controller's current one.
"""
