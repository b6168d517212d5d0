"""Leader election with a Lease. Of all replicas, only the leader writes to the cluster.

- `election`: the state machine, without I/O. It decides when this replica leads, and whether a write may start.
- `elector`: the loop that reads and renews the Lease, and feeds the results to the state machine.
- `lease`: the requests to the API server.
"""
