"""Chooses the victims of a preemption, and the placement that they make possible. It does no I/O and changes nothing.

Trying every set of victims with the real filters would take far too long. So arithmetic on requests gives lower bounds
on the cost, the search tries only what can still win, and the filters confirm the result.

The terms:

- A *member* is an item to place. A single Pod is its own only member.
- A *row* is a candidate, by its position in the arrays of its pool.
- A *unit* is a set of victims that can only be evicted together: one item, or a group of disruption mode `all`.
- A *cover* is a minimal set of units whose eviction frees enough for one member on one row.
- To *admit* a priority is to allow victims up to that priority. To *spare* a unit is to put it back.

What is chosen:

- `choice`: the entry point, `choose`. Start here.
- `units`: finds the units that may be evicted, and their budgets.
- `cost`: what a set of victims costs.
- `result`: the plan, or why there is none.

The searches:

- `item_search`: for an item without a group.
- `victim_search`: branch and bound, for a group.
- `upstream`: kube-scheduler's algorithm for a group, whose result Berth must match or beat.
- `resize`: for a running Pod that wants to grow.

What the searches use:

- `problem`: ranks rows and domains, finds covers, and breaks ties.
- `steps`: turns a tree of groups into a list of choices.
- `covers`: lists the covers of one row.
- `scenario`: runs the real filters without a set of victims.
- `index`: what each row could free, by priority. It is kept between searches.
- `capacity`, `bounds`: lower bounds on the cost, from that index.
- `fullness`: how full a topology domain gets, which breaks ties.
"""
