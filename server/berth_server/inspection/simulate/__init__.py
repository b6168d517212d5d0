"""Simulate: answers "would this fit?" by placing items on a fork, which is a private copy of the cluster state.

A request has changes, such as "add two Nodes", and steps. A step is one item, workload or group to place, such as a
Deployment with 10 replicas. Each step sees the placements of the earlier ones. The live state is never changed.

In reading order:

- `simulator`: the entry point. It looks up what the request names, and makes the fork.
- `limits`: how much one simulation may place and create, and for how long it may run.
- `overlay`: applies the request's claims, classes and quotas to the fork.
- `changes`: adds, resizes, cordons, drains and removes candidates.
- `lost_work`: the Runs and workspaces that end with a drained Runtime Pod.
- `runner`: runs the steps in the right order, and collects their results.
- `creator`: turns manifests into items, as controllers and the API server would.
- `schedulers`: doubts a new Pod whose scheduler is not known to run.
- `existing`: finds the Pods that a simulated workload has already.
- `placer`: places the copies of one item.
- `tree_placer`: places the copies of a tree of groups.
- `preemptor`: evicts for a copy that does not fit.
- `forecast/`: plays drains and upgrades, to see whether they get to their end.
"""
