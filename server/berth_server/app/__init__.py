"""The composition root: it wires the server together.

The scheduler does not import `kube`: this package connects the two. `inspection.gate` and `guard` use `kube` too.

Building and running a server:

- `serve`: runs the server from its start to its shutdown.
- `wiring`: builds the server's objects from its settings.
- `components`: builds the kinds, and the engines with their profiles, which need no cluster.
- `metrics`: sets up the metrics for those kinds and plugins.
- `cluster_access`: what the server needs from a cluster. `real_cluster` and `file_cluster` build it.
- `extender`, `traced`: build the extender, and the engine with spans.
- `dump_records`: names the classes that a dump stores.
- `starting`: loads the cluster and prepares the first decision, also for an embedded server.
- `stopping`: handles signals.
- `errors`: the error for a problem that the operator can fix.

Background tasks:

- `leadership`: promotes a replica that has won the Lease.
- `catch_up`: waits until its watches show the previous leader's writes.
- `upkeep`: runs the periodic checks.
- `other_schedulers`: reads the Leases of kube-scheduler and of the scheduler of kruntimes.
- `other_berths`: decides which of several Berths places Runs.
- `rescue_policy`: finds out whether the admission policy for rescued Runs is installed.
- `workspace_moves`: finds out whether the scheduler may move workspaces.
- `decision_log`: logs each decision.

The other commands of `berth-server`:

- `doctor`: checks a cluster. `needs` lists the rights to check, and `neighbours` looks for other schedulers.
- `drive`: runs the scheduling loop against a remote server.
- `extender_config`: prints kube-scheduler's configuration for the extender.
- `guard`: runs the webhook that empties Runtime Pods. `guard_check` is its check in `doctor`.
- `untaint`: removes the taints that preemption has left.

`demo` has `--play`, `--show` and `--welcome`. `embedded` runs a server inside another program.

The *fence* is the check before each write that this replica will still lead when the write ends.
"""
