"""The scheduling cycle of a tree of groups: the calls PlanGroup, ReserveGroup and ReleaseGroup.

`berth_server.groups` has the algorithm that places a tree, and changes nothing. This package runs that algorithm on the
current state, reserves the result, and builds the response. `placement.binding.group_binder` binds the members.

The calls:

- `placer`: ReserveGroup. Start here: it has the numbered phases of the cycle.
- `planner`: PlanGroup, the dry run.
- `holds`: checks and releases the reservations of a tree.
- `parts`: builds these three.

The steps of the cycle:

- `trees`: finds the group that a request names, and assembles its tree.
- `inline_group`: builds a tree from manifests that are not in the cluster.
- `ownership`: refuses a tree that a caller or another scheduler must place.
- `reserver`: renews a hold, or reserves all placed members or none.
- `rejections`: collects the filters' reasons, which decide what wakes a rejected tree.

The response:

- `results`: the results of a cycle, for the queue and for the call.
- `describer`: the result of each group, domain and member.
- `nearest_miss`: what a group lacks in each domain.
"""
