"""Pods and Nodes as the scheduler sees them: their structs, and the parsers of the fields that affect placement.

An object is decoded to a struct, and then translated. A Pod becomes an `Item`, whose `spec` is a `PodNeeds` and whose
`status` is a `Routing`. A Node becomes a `Candidate`, whose `status` is a `NodeFacts`. A parser never raises: it
reports a malformed field to a `Faults` collector, with the field's path. In reading order:

- `objects`: the structs of Pods, Nodes and volumes. `watches` lists the resources to watch.
- `pod_item`, `node`: the two translations.
- `pod`: the `Routing` of a Pod.
- `spec`: the `PodNeeds` of a Pod. `spec_parser` builds it, and `spec_cache` shares it among the Pods of a template.

The parts of a spec:

- `untyped`: reads fields that may have any type.
- `requests`: amounts of resources. `pod_requests` adds them up for a Pod.
- `node_selectors`: node affinity.
- `taints`: taints and tolerations.
- `affinity`: affinity between Pods. `spread`: topology spread.
- `disks`: in-tree disks. `device_needs`: ResourceClaims and extended resources.
- `features`: the kubelet features that a Pod needs.
- `points`: how costly the constraints are to evaluate.

Workloads:

- `owners`: the workloads that a Pod belongs to.
- `gangs`: the gang that a Pod or a template declares by labels or annotations.
- `pod_selectors`: the structs of Services and controllers.
- `controllers`: the Pods that a controller has yet to create. `jobs`: the progress of a Job.
- `stored`: what is kept of a controller's template. `revisions` computes a digest of it.
- `neighbours`: recognizes Kueue, autoscalers and node groups.

For explanations:

- `reports`: the states of containers, the conditions of Nodes, and finalizers.
- `readiness`: what keeps a Pod from being ready.
"""
