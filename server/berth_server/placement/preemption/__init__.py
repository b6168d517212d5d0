"""Preemption: evicts items of lower priority so that a waiting item or group fits.

The *preemptor* is the pending item or tree of groups. A *unit* is a set of victims that can only be evicted together:
one item, or a group of disruption mode `all`. A *plan* (`Preemption`) has the victims and the preemptor's placement.
docs/design/preemption.md gives the reasons.

Planning, which changes nothing:

- `planner`: decides who may be a victim, and runs the search.
- `search`: the package that finds the cheapest victims.
- `contest`: predicts whether another scheduler would take the freed capacity.
- `lost_places`: the candidates on which that has happened lately.
- `previewer`, `summary`: describe a plan for PreviewPreemption.

Deciding to evict:

- `default_preemption`: the PostFilter that runs after a failed attempt. Start here for real preemptions.
- `limits`: the rate of evictions, and the repeats of one preemptor.
- `bind_check`: tries the preemptor's binding as a dry run.
- `validity`: checks that a plan still holds.

Evicting:

- `actuator`: carries a plan out, step by step. `ongoing` is its record of one preemption.
- `evictor`: sends the writes to the victims.
- `marks`: lets a new leader complete the interrupted eviction of a group.
- `departures`: follows the victims until they are gone.
- `tainter`: keeps other schedulers off the Nodes meanwhile.

Also:

- `resizes`, `resize_reporter`: preemption for a running Pod that wants to grow.
- `evicted_priority`: the highest priority that was evicted for an item, which limits a transfer of its place.
- `parts`: builds these objects.
"""
