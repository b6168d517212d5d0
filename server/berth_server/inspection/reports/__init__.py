"""Adds to a finished explanation what other programs have said: Events, the status of workloads, and Kueue.

Berth can evaluate placement, but only a kubelet knows why a mount fails, and only an autoscaler whether a Node is
coming. A report is one such quotation. Berth does not watch these objects, and lists them only when an answer needs
them.

In reading order:

- `step`: the entry point, which `inspector` calls after Explain and ExplainPending, and before Simulate.
- `reading`: lists objects on the API server, within limits and the caller's rights.
- `subjects`: the objects whose reports belong in an answer.
- `answers`: puts the reports into the answer for one Pod or workload.
- `events`: which Events are still current.
- `autoscalers`: what Karpenter and Cluster Autoscaler have decided.
- `kueue`: why Kueue has not admitted a workload.
- `workloads`: what a workload's own spec and status say.
- `owners`: the workloads below a custom resource, for ExplainPending and Simulate.
"""
