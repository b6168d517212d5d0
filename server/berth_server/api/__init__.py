"""Requests, results, errors and ports: the values that callers and the scheduler exchange.

These are plain Python values. `rpc.codec` converts them from and to protobuf, so the scheduler never sees a proto
message. The files in `proto/` describe the fields for users.

Placing items and groups:

- `requests`, `results`: Filter, Score, Plan, Reserve, Bind and the other calls, and the rows of the lists.
- `group_results`: the results of the calls about a tree of groups.
- `verdict`: the answer to "would it be placed?", which many results contain.
- `errors`: the closed list of errors for callers.

Inspecting the scheduler:

- `explanation`: why an item waits.
- `runtimes`: the use and the backlog of each pool of Runtime Pods.
- `simulation`: what would fit after hypothetical changes.
- `preemption`: what a preemption would evict.
- `decisions`: the records of past decisions.
- `server_info`: the version, role and state of a replica.
- `paging`: the query and the page tokens of the lists.

`ports` has the interfaces through which the layers call each other.
"""
