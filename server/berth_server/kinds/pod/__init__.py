"""The kind for Pods: all that the scheduler needs in order to place Pods on Nodes.

`framework.kind` describes the parts of a kind. Nothing here does I/O. In reading order:

- `kind`: joins the parts, and picks the translation for each watched object.
- `model/`: decodes Pods and Nodes, and translates them to items and candidates.
- `related`: translates the other objects, such as Namespaces, Jobs and volumes.
- `eligibility`: which Pods this server schedules, and when.
- `caveats`: the constraints of a Pod that Berth cannot evaluate.
- `router`: which new Pods the routing policy gives to this server.
- `unmade_claims`: the claims that Kubernetes has yet to create for a new Pod.
- `plugins/`: the filters and scores. They choose volumes with `volumes/`, and devices with `devices/`.
- `kept_places`: what a waiting Pod's kept place covers beyond its own Node.
- `late_devices`: on which Nodes a device plugin has yet to report a resource.
- `preemption`: what the search for victims needs to know about Pods.
- `preemption_taint`: keeps other schedulers off the Nodes of a preemption.
- `budgets`: decodes and translates PodDisruptionBudgets.
- `writes`: the Binding, the PodScheduled condition and the eviction.
- `messages`: the words for rejections and their remedies.
- `simulation/`: admits manifests for dry runs, and copies Nodes.

`inspection.advice` says why a Pod waits.
"""
