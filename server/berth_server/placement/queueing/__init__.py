"""Connects the queue to the rest of the scheduler: fills it from cluster events, and hands its entries to drivers.

`berth_server.queue` only orders entries, and knows nothing about the cluster. An entry is one item or one tree of
groups.

In the order in which an entry meets them:

- `event_handlers`: adds, removes and wakes entries when the cluster changes.
- `group_entries`: keeps one entry for each tree of groups that has pending members.
- `hints`: which events wake a rejected entry.
- `work_queue`: Pop and Done, between which a driver has its attempt on an entry.
- `requeuer`: decides at Done whether the entry waits again, and reports why.

The parts of `group_entries`:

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

The *top* of a tree is its root, or the topmost existing group while a parent is missing.
"""
