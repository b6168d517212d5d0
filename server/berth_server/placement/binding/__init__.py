"""The binding cycle: turns a reservation into an assignment at the API server, and handles every way that can fail.

The bind:

- `binder`: binds one item. Start here.
- `group_binder`: binds the members of a tree of groups.
- `assign`: the write itself, and how to learn whether it was applied.
- `wait_times`: measures how long the item has waited.
- `parts`: builds the objects of this package.

Volumes and devices, which must be ready before the bind:

- `pre_bind`: has the claims written, and waits until they are ready.
- `claim_writer`: sends the plugins' writes.
- `changes`: wakes the tasks that wait for a claim or volume.
- `releaser`: frees a claim whose allocation keeps its item from fitting.

After a failed bind:

- `retries`: keeps the item's place for a few retries, and that of a Run that must wait for the Run that it requires.
- `refused_candidates`: ranks a candidate last if binds to it keep failing.
- `brake`: pauses a workload whose binds keep failing or hanging.
- `failure_records`: counts such binds by item, by workload, by namespace and by kind.
- `failures`: says why a bind has failed, for a status. `bind_errors` builds the client's errors.
"""
