"""Connects the queue to the rest of the scheduler: fills it from cluster events, and hands its keys to drivers.

`berth_server.queue` only orders keys, and knows nothing about the cluster. A key is one item or one tree of groups.

In the order in which a key meets them:

- `event_handlers`: adds, removes and wakes keys when the cluster changes.
- `group_keys`: keeps one key for each tree of groups that has pending members.
- `hints`: which events wake a rejected key.
- `work_queue`: Pop and Done, between which a driver has its attempt on a key.
- `requeuer`: decides at Done whether the key waits again, and reports why.

The parts of `group_keys`:

- `waiting_members`: indexes the unassigned members of each PodGroup.
- `relevant_fields`: which changes of a member or group can affect a placement.
- `completeness`: whether a tree is worth an attempt yet.
- `retry_delays`: times the retry delays of members.
- `tree_reports`: delays the message that a tree is incomplete.
- `tree_signature`: which trees get the same verdict.
- `tree_walks`: finds the top and the PodGroups of a tree.

Also:

- `pending_rows`: converts the queue's entries for listings.
- `parts`: builds these objects, and the table of queueing hints.

The *top* of a tree is its root, or the topmost existing group while a parent is missing. A *leaf* is a PodGroup.
"""
