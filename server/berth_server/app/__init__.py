"""The composition root: it wires the server together, and is the only package that imports `kube`.

Building and running a server:

- `serve`: starts the server, runs it, and shuts it down.
- `wiring`: builds the server's objects from its settings.
- `plugins`, `extender`, `traced`: build the profiles with custom plugins, the extender, and the engine with spans.
- `dump_records`: names the classes that a dump stores.
- `stopping`: handles signals.

Background tasks:

- `leadership`: promotes a replica that has won the Lease.
- `upkeep`: runs the periodic checks.
- `kube_scheduler`: notices a kube-scheduler that competes for the same Pods.
- `decision_log`, `loop_lag`: log each decision; measure the lag of the event loop.

The other commands of `berth-server`:

- `doctor`: checks a cluster. `needs` lists the rights to check, and `neighbours` looks for other schedulers.
- `drive`: runs the scheduling loop against a remote server.
- `extender_config`: prints kube-scheduler's configuration for the extender.
- `untaint`: removes the taints that preemption has left.

`demo` has `--play`, `--show` and `--welcome`. `embedded` runs a server inside another program.
"""
