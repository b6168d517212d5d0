"""A server inside another program, for tests and for `berth --cluster`.

Starting a server:

- `hosting`: the configuration and the socket of each.
- `server`: on a cluster from files.
- `cluster`: lets a test change that cluster.
- `dumps`: on a dump, also to replay its decisions.
- `kubernetes`: on a snapshot of a real cluster.
- `kubeconfig`: which namespace and cluster a context means.
- `question`: tells which objects a command asks about, and what the answer depends on.
- `listing`: lists as much of the real cluster as that question needs.
- `gaps`: reports what the snapshot lacks, such as resources that the user may not list.

`helm` connects the gate to a real cluster, for `berth simulate --helm`. `history` answers `berth history`.
"""
