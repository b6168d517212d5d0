"""Access to Kubernetes: a real API server or an in-memory one.

`app` imports this package to wire the server, and `inspection.gate` and `guard` for their own requests. The scheduler
does not.

The scheduler reads and writes objects through a `Store` (see `api.ports`). There are three of them:

- `cluster`: lists, watches and writes to a real API server.
- `snapshot`: lists a real cluster once, for a command that runs without a Berth server.
- `memory`: keeps the objects in memory, and loads them from files.

What the stores are built from:

- `scheme`: the name and the API of each kind of object.
- `client`: the HTTP connection and its credentials.
- `informer`: the list and watch of one resource.
- `write_timeout`: how much time the API server gets for a write.

Writing:

- `writer`: sends the binds, status patches and deletions of each item one at a time.
- `recorder`: queues Kubernetes Events, and sends them.
- `election`: leader election, which decides whether this replica may write.

Other requests:

- `reviews`: asks the API server who a caller is, and what the caller may do.
- `lookup`: lists objects that Berth does not watch, for explanations.
- `checkup`: the queries of `berth-server doctor`.
- `dry_run`, `patches`: tries the writes of a Helm release without storing them.
"""
