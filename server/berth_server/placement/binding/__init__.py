"""The binding cycle: turns a reservation into an assignment at the API server, and handles every way that can fail.

The bind:

- `binder`: binds one item. Start here.
- `group_binder`: binds the members of a tree of groups.
- `assign`: the write itself, and what to do after a conflict.
- `settle`: finds out whether a write with an unknown outcome was applied.
- `parts`: builds the objects of this package.

Volumes and devices, which must be ready before the bind:

- `pre_bind`: runs the PreBind plugins, and waits for the claims.
- `claim_writer`: sends their writes.
- `changes`: lets a task wait until a claim changes.
- `releaser`: frees a claim whose allocation keeps its item from fitting.

After a failed bind:

- `retries`: keeps the item's place for a few retries.
- `refused_candidates`: ranks a candidate last if binds to it keep failing.
- `health`: the brake, which pauses a workload whose binds keep failing or hanging.
- `failures`: classifies the errors, and has the messages for them.
"""
