"""Berth's model of the cluster, updated event by event.

Rebuilding the state from a list of the objects gives the same result, whatever the order of events. This package does
no I/O and reads no clock: callers pass in the time. docs/design/state.md has the design. In reading order:

The state and its main parts:

- `cluster`: `ClusterState`, which applies every change and joins the parts below.
- `events`: what the state emits, so that the queue wakes waiting items.
- `relevance`: which changes of an object matter to scheduling.
- `occupancy`: which candidates each item occupies.
- `ledger`: the resource usage of each candidate in exact integers. It is the source of truth.
- `pool`: the candidates of one pool as numpy arrays, which mirror the ledger.
- `groups`: PodGroups and CompositePodGroups, with their members and children.

Reading the state, and asking what-if questions:

- `view`: the cluster as the decision on one item sees it. `view_sources` lists what a view reads.
- `target_search`: finds and counts the placed items that a view sees.
- `trial`: tentative placements and removals on top of the live state. `trial_usage` has their resource usage.
- `fork`: a private copy of the state, which a simulation may change in any way.

What is kept for items that are not assigned yet:

- `reservations`: the life of a reservation, from the decision until the watch shows the bind.
- `reservation_records`: the record of a reservation, its states and its ends.
- `reservation_ids`: the format of a reservation's ID.
- `assumed`: the volumes and devices that reservations have chosen.
- `kept_places`: the records of nominations, retries and standing reservations. `kept_place_table` indexes them.
- `nominees`: the waiting items for which one candidate is kept.
- `wanted`: the capacity that other items should use last, because standing reservations want it.
- `kept_amounts`: adds up the capacity of kept places as arrays.
- `refusals`: the candidates on which a bind has failed, which similar items avoid.

Indexes for affinity, topology spread and related objects:

- `targets`: the placed items of one namespace, by label and by effect.
- `catalog`: which namespaces have which labels and effects.
- `row_counts`: the number of matching items on each candidate, cached.
- `placed_effects`: the effects on each candidate, for limits on attached volumes.
- `domains`: the topology domain of each candidate.
- `selecting`, `referring`: find objects by their label selector, or by a name that they refer to.
- `indexes`: the indexes that plugins define.

Health and history:

- `freshness`: whether one heartbeat of a Runtime Pod is fresh. `heartbeats` tracks all of them.
- `overcommits`: the candidates whose usage exceeds their capacity.
- `journal`: an undo log, from which past decisions are replayed.

A *target* is a placed item, as far as its labels and `Item.effects` go.
"""
