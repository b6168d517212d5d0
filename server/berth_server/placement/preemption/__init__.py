"""Preemption: evicts items of lower priority so that a waiting item or group fits.

The *preemptor* is the pending item or tree of groups. A *unit* is a set of victims that can only be evicted together:
one item, or a group of disruption mode `all`. A preemption's plan (`Preemption`) has the victims and the preemptor's
placement. docs/design/preemption.md gives the reasons.

Planning, which changes nothing:

- `planner`: checks that the preemptor may evict, and returns a plan or why there is none.
- `victim_policy`: decides who may be a victim.
- `possible_victims`: tells the queue what evictions could free at most.
- `search`: the package that finds the cheapest victims.
- `contest`: predicts whether another scheduler would take the freed capacity.
- `previewer`, `summary`: describe a plan for PreviewPreemption.

Deciding to evict:

- `default_preemption`: the PostFilter that runs after a failed attempt. Start here for real preemptions.
- `draining`: lets a preemptor wait while its place is still being freed.
- `limits`: the rate of evictions, and the repeats of one preemptor.
- `bind_check`: tries the preemptor's binding as a dry run.
- `validity`: checks that a plan still holds.
- `waits`: why the preemptor waits afterwards, and for how long.

Evicting:

- `actuator`: owns each preemption from its start to its end.
- `ongoing`: records how far each preemption has got.
- `plan_writer`: the order of a preemption's writes and checks.
- `watcher`, `reviewer`: end the preemptions whose preemptor is placed or gone, or whose place is lost.
- `evictor`: sends the writes to the victims.
- `marks`: lets a new leader complete the interrupted eviction of a group.
- `departures`: follows the victims until they are gone.
- `tainter`: keeps other schedulers off the Nodes meanwhile.

Also:

- `resizes`: preemption for a running Pod that wants to grow.
- `parts`: builds these objects.

A single item counts as a group of one member. An *intruder* is another scheduler's Pod that takes, or would take, a
part of the preemptor's place.
"""
