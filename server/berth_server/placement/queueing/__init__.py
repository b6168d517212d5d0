"""Connects the queue to the rest of the scheduler: fills it from cluster events, and hands its keys to drivers.

`berth_server.queue` only orders keys, and knows nothing about the cluster. A key is one item or one tree of groups.

In the order in which a key meets them:

- `event_handlers`: adds, removes and wakes keys when the cluster changes.
- `group_keys`: keeps one key for each tree of groups that has pending members.
- `work_queue`: Pop and Done, between which a driver has its attempt on a key.
- `requeuer`: decides at Done whether the key waits again, and reports why.

Also:

- `pending_rows`: converts the queue's entries for listings.
- `parts`: builds these objects, and the table of queueing hints.
"""
