"""Forecasts whether a drain or an upgrade gets to its end, or gets stuck on the way.

That the final Pods would fit is not enough: a rolling update may need capacity for an old and a new Pod at once, and a
PodDisruptionBudget may refuse an eviction. So Berth plays the change on a fork (a private copy of the cluster state),
with the models of `inspection/controllers/`. One such play is a rehearsal. See docs/design/forecasts.md.

In reading order:

- `forecaster`: the entry point. It runs several rehearsals, and compares how they end.
- `survey`: the facts about the cluster from which every rehearsal starts.
- `rehearsal`: controllers, schedulers and kubelets alternate until none has work left.
- `participant`: a workload that takes part.
- `agenda`: the to-do lists, and the work that is parked.
- `pods`: binds, starts and removes Pods, and queues the work that follows.
- `templates`: makes the Pods that a controller asks for.
- `scheduler`: places those Pods, and preempts for them.
- `drain`: plays `kubectl drain` in a rehearsal.
- `upgrade`: plays a release, with its Helm hooks, in a rehearsal.
- `release_workload`: applies one workload of that release. `upgrade_results` reports how it has ended.
- `blockers`: words why a workload is stuck, and the fix.
"""
