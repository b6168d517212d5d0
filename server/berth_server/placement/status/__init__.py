"""Decides what the status of a waiting item or group says, and when it is written. `placement.writes` sends it.

For items:

- `reporter`: the message and the nomination of a pending item.
- `wanted_status`: whether a new status is worth a write, and whether that write is urgent.
- `item_writes`: keeps each status until it is written, and paces the writes.

For groups:

- `group_reporter`: keeps the conditions of all groups of a tree up to date.
- `group_writes`: writes the conditions that have changed, and paces the writes.
- `volcano_phases`: sets Volcano's PodGroups to the phase Inqueue if no Volcano runs.

`parts` builds these objects.
"""
