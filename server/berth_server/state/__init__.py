"""Berth's model of the cluster, updated event by event.

Rebuilding the state from a list of the objects gives the same result, whatever the order of events. This package does
no I/O and reads no clock: callers pass in the time. docs/design/state.md has the design. In reading order:

The state and its main parts:

- `cluster`: `ClusterState`, which applies every change and joins the parts below.
- `events`: what the state emits, so that the queue wakes waiting items.
- `occupancy`: which candidates each item occupies. Its ledger has their exact usage, and is the source of truth.
- `pool`: the candidates of one pool as numpy arrays, which mirror the ledger.
- `groups`: PodGroups and CompositePodGroups, with their members and children.
- `item_indexes`: the waiting items of each pool, and the sorted names of all items.

Reading the state, and asking what-if questions:

- `view`: the cluster as the decision on one item sees it. `view_sources` lists what a view reads.
- `target_search`: finds and counts the placed items that a view sees.
- `trial`: tentative placements and removals on top of the live state.
- `fork`: a private copy of the state, which a simulation may change in any way.

What is kept for items that are not assigned yet:

- `reservations`: the life of a reservation, from the decision until the watch shows the bind.
- `reservation_records`: the record of a reservation, its states and its ends.
- `assumed`: the volumes and devices that reservations have chosen.
- `kept_places`: the records of nominations, retries and standing reservations. `kept_place_table` indexes them.
- `shortfall`: how much of the free capacity a standing reservation has to keep.
- `wanted`: the capacity that other items should use last, because standing reservations want it.
- `pauses`: the Runtime Pods that take only one Run at a time.
- `refusals`: the candidates on which a bind has failed, which similar items avoid.

Indexes for affinity, topology spread and related objects:

- `targets`: the placed items, by namespace, label and effect.
- `row_counts`: the number of matching items on each candidate, cached.
- `domains`: the topology domain of each candidate.
- `selecting`: finds objects by their label selector.
- `indexes`: the other indexes over related objects, most of which plugins define.

Health and history:

- `heartbeats`: whether the heartbeat of each Runtime Pod is fresh.
- `overcommits`: the candidates whose usage exceeds their capacity.
- `journal`: an undo log, from which past decisions are replayed.

The words of this package:

- A *target* is a placed item, as far as its labels and `Item.effects` go.
- The *ledger* records how much of each candidate's capacity is in use.
- A pool's *layout* is which candidates and resources its arrays have, and in which order. A row number is valid only
  within one layout.
- A *kept place* is set aside for a waiting item: by a nomination, for the retry of a bind, or by a standing
  reservation. The *partial fit* of a waiting gang is the places where some of its members fit right now.
- A *trial* lays tentative placements and removals over the live state, without a copy. A *fork* is a copy.
"""
