"""Chooses the victims of a preemption, and the placement that they make possible. It does no I/O and changes nothing.

Trying every set of victims with the real filters would take far too long. So arithmetic on requests gives lower bounds
on the cost, the search tries only what can still win, and the filters confirm the result.

A single Pod is searched as a group of one member. The terms:

- A *cover* is a minimal set of units (see `placement.preemption`) whose eviction frees enough for one member on one
  row.
- To *admit* a priority is to allow victims up to that priority. To *spare* a unit is to put it back.
- A row's *deficit* is what the row lacks for a member.
- A *round* is the part of a group's search that admits the victims up to one priority.

What is chosen:

- `choice`: the entry point, `choose`. Start here.
- `units`: which units may be evicted, and what their budgets allow.
- `cost`: what a set of victims costs. `gangs` counts the members that stop working with them.
- `harm`: keeps the best solution, and decides between equal costs. `mobility` says whether a victim could move.
- `result`: the plan, or why there is none.

The searches:

- `item_search`: for an item without a group.
- `group_search`: branch and bound, for a group. `search_round` has the state of one round.
- `within_budgets`: for a group whose best solution so far breaks a budget.
- `upstream`: kube-scheduler's algorithm for a group, whose result Berth must match or beat.
- `resize`: for a running Pod that wants to grow.

What the searches use:

- `problem`: the input of a search, with the rows and domains to try first. It uses the modules below.
- `work`: the limits on the effort.
- `steps`: turns a tree of groups into a list of choices.
- `filter_summaries`: on which rows evictions could help a member.
- `row_covers`, `covers`: list the covers of one row, with the filters and by arithmetic.
- `scenario`: runs the real filters without a set of victims. `sparing` finds those that can stay.
- `index`: what each row could free, by priority. It is kept between searches, in `item_arrays` and `gang_index`.
- `capacity`: lower bounds on the cost, from that index. `estimates` ranks rows and domains among gangs.
"""
