"""Decides what the status of a waiting item or group says, and when it is written. `placement.writes` sends it.

For items:

- `reporter`: the message and the nomination of a pending item.
- `wanted_status`: whether a new status is worth a write, and whether that write is urgent.
- `item_writes`: keeps each status until it is written, and paces the writes.
- `terminations`: whether terminating items are still freeing a nominated candidate.
- `victim_note`: the end of a message that records the highest priority evicted for a caller's item.

For groups:

- `group_reporter`: computes the conditions of all groups of a tree.
- `group_conditions`: decides whether and when those conditions are written.
- `volcano_phases`: sets Volcano's PodGroups to the phase Inqueue if no Volcano runs.

`parts` builds these objects.
"""
