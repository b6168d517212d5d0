"""The binding cycle: turns a reservation into an assignment at the API server, and handles every way that can fail.

The bind:

- `binder`: binds one item. Start here.
- `group_binder`, `hold_binder`: bind the members of a tree of groups.
- `assignment_writer`: runs the write in a task, and records its outcome.
- `bind_tasks`: keeps such tasks, for repeated calls.
- `assign`: the write itself, and what to do after a conflict.
- `bind_errors`: the errors that clients get.
- `settle`: finds out whether a write with an unknown outcome was applied.
- `parts`: builds the objects of this package.

Volumes and devices, which must be ready before the bind:

- `pre_bind`: has the claims written, and waits until they are ready.
- `pre_bind_plugins`: asks the plugins for their next steps.
- `claim_writer`: sends the plugins' writes.
- `changes`: lets a task wait until a claim changes.
- `releaser`: frees a claim whose allocation keeps its item from fitting.

After a failed bind:

- `retries`: keeps the item's place for a few retries.
- `refused_candidates`: ranks a candidate last if binds to it keep failing.
- `health`: the brake, which pauses a workload whose binds keep failing or hanging.
- `item_failures`: the record of one item's failed binds.
- `scope_records`: counts such binds by workload, by namespace and by kind.
- `brake_backlogs`: keeps the paused entries, and activates them again.
- `failures`: classifies the errors, and has the messages for them.

A bind has *stalled* if it takes long, or if its outcome is unknown. A bind is *refused* if the API server answers with
an error that is likely to repeat, such as a 403. The *brake* pauses a workload whose binds keep failing.
"""
