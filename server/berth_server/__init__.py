"""The placement server. ARCHITECTURE.md describes its layers, and the way of an item from the watch to its bind.

Starting and configuring:

- `__main__`: the `berth-server` command.
- `app`: builds the server from its parts, starts it and stops it.
- `config`: flags, environment variables and the configuration file.

Taking calls:

- `api`: the requests, results, errors and interfaces that the layers share.
- `rpc`, `extender`: the gRPC listener, and the HTTP listener for kube-scheduler.
- `web`: the HTTP listener, and the endpoint of the metrics.
- `auth`: who the caller is, and what the caller may do and see.
- `driver`: the loop that pops the queue and calls Plan, Bind and Done.

Scheduling:

- `placement`: the scheduler, which joins the other packages of this list. Start with `placement.service`.
- `groups`: trees of groups, and the algorithm that places a tree.
- `kinds`: what is special about Pods and about Runs, including their plugins.
- `framework`: extension points, profiles, and the engine that runs the plugins.
- `queue`, `state`: the order of the waiting items; the cluster's state and the reservations.

Everything else:

- `inspection`: all that only answers questions, such as explanations, simulations and the gate for Helm.
- `guard`: the webhook that makes drains and rollouts wait for Runs. It is a program of its own.
- `kube`: the Kubernetes client, the watches and leader election.
- `objects`: decoded objects, quantities and selectors.
- `observability`: logs, metrics and traces.
"""
