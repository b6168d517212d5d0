"""Finds a placement for a tree of groups, or the reason why it does not fit. The entry point is `evaluation.evaluate`.

The plain algorithm, which defines the result:

- `evaluation`: runs the greedy pass, then the search and steering if they are needed.
- `greedy`: walks the tree, and tries each group in each topology domain.
- `context`: gives the other files the candidates of each domain, the trial, and pauses.
- `members`: small steps that the other files share, such as listing a member's feasible candidates.
- `filling`: places the members of one PodGroup in one domain, one at a time.
- `feasibility`: whether a group can still reach its minimum, and its outcome if it cannot.
- `scores`: chooses among the domains in which a group fits.
- `search`: after the greedy pass has failed, tries other orders and candidates, for the minimum only.

Shortcuts for large gangs, which give the same result:

- `likeness`: which members are interchangeable.
- `member_classes`: finds the members that the plugins treat alike. `sort_keys` orders the candidates for such members.
- `evaluators`, `batch_placer`: evaluate such members in all domains at once.
- `member_rows`: the rows that one member may use.
- `needs`, `bounds`: rule out domains, or the whole tree, by counting.

After a decision, `recheck` checks that it still holds in the current cluster.

Members are of one class if no plugin can distinguish them. A *region* is the set of candidates with given topology
labels, such as (("zone", "b"), ("rack", "b1")).
"""
