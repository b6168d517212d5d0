"""The composition root: it wires the server together, and is the only package that imports `kube`.

Building and running a server:

- `serve`: starts the server. `running` runs its background tasks, and shuts it down.
- `wiring`: builds the server's objects from its settings.
- `components`: builds the kinds, the engines and the metrics, which need no cluster.
- `cluster_access`: what the server needs from a cluster. `real_cluster` and `file_cluster` build it.
- `plugins`, `extender`, `traced`: build the profiles with custom plugins, the extender, and the engine with spans.
- `dump_records`: names the classes that a dump stores.
- `stopping`: handles signals.
- `errors`: the error for a problem that the operator can fix.

Background tasks:

- `leadership`: promotes a replica that has won the Lease. `catch_up` first waits for its watches.
- `upkeep`: runs the periodic checks.
- `kube_scheduler`: notices a kube-scheduler that competes for the same Pods.
- `kruntimes_scheduler`: leaves the Runs to the scheduler of kruntimes while that runs.
- `decision_log`, `loop_lag`: log each decision; measure the lag of the event loop.

The other commands of `berth-server`:

- `doctor`: checks a cluster, with `check_host`, `check_apis` and `check_leases`. `needs` lists the rights to check, and
  `neighbours` looks for other schedulers.
- `drive`: runs the scheduling loop against a remote server.
- `extender_config`: prints kube-scheduler's configuration for the extender.
- `untaint`: removes the taints that preemption has left.

`demo` has `--play`, `--show` and `--welcome`. `embedded` runs a server inside another program.
"""
