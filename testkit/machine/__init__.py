"""The state machine: random histories of a whole server, checked after every step. See docs/contributing/testing.md.

The items are Runs or Pods, alone, in PodGroups or under a CompositePodGroup. A step changes an item, a candidate or a
group, lets a watch lag or break, fails a write, stalls the driver, makes a call as a client, moves a clock, or replaces
the leader. The cluster makes progress by itself, and the steps only disturb it. Otherwise few histories would reach a
bind.

A history has 50 steps on a cluster of up to four candidates and eight items. `make test` runs the first 8 histories,
and `make test-all` the first 2,000. A change of the rules gives every history's number a new meaning, so each bug that
the machine finds also gets a unit test.

The machine does not cover gRPC, HTTP, the election, paged lists, restores of etcd, other schedulers, or groups that are
large or whose members differ. Each has its own tests.

The checks read the cluster's JSON and the writes on the network, and compare them with the oracles in `testkit.oracle`.
Every machine checks these invariants, at the times in brackets:

- CAP (every step, every decision): The leader counts every assignment and every write that can still be applied. A new
  reservation or bind fits the remaining capacity in its view.
- ONE (every step): An item is assigned once per attempt and counted once. No write changes an item that runs or has
  ended.
- SAME (every step): The state has exactly the objects of the view's version, and equals a state rebuilt from them.
- GANG (every step, every decision): A group gets its minimum in one domain, and its hold ends for all members at once.
- PART (every decision): No decision counts a terminating member, so two gangs never each hold a part.
- PRIORITY (every decision): The driver places no item on capacity that a woken item of higher priority could use.
- FIT (every decision): The oracle accepts the candidate. For an item that the driver places alone, it has the highest
  score.
- IDLE (every step): The server becomes idle, and its own status messages wake no item.
- WAKE (every step; when the faults end): No item that fits waits for an event. Every item and group that the oracle can
  place is placed, without the sweep.
- LEAK (when the faults end): No reservation, attempt, entry of the event log or task is left.

WAKE skips a tree with a cancelled member that still runs, and a tree of several children of which one has its own
topology key: in those, less free capacity can make the greedy order succeed.

`python -m testkit.machine --machine NAME 0-99` runs a further machine, with the same faults:

- `declared` adds gangs without the Workload API.
- `preemption`: Pods and gangs preempt each other, victims terminate slowly or never, and the leader dies between two
  evictions. Its `safety.py` and `liveness.py` list the invariants.
- `claims`: Every Pod has a claim. Claims are replaced and shared, another scheduler takes a volume, and PreBind times
  out.
- `holds`: Preemption, standing reservations, failed writes, claims and gangs occur at once, and controllers replace
  every victim.
- `callers`: Callers wait in line, renew, transfer and bind, while connections break and leaders die.

The further machines also check ONCE, STEER, PROGRESS, RELY and TURN of ARCHITECTURE.md, and these:

- CLAIM: No volume or exclusive device is assumed for two claims, or written for a second one. A write that may still be
  applied keeps its assumptions.
- READY: A Pod is bound only after its claims are ready for the Node, and a gang only after the claims of its minimum
  are ready.
- YIELD: However many standing reservations are for work that never fits, a Pod that fits beside the running ones is
  bound within `giveUpAfter`.
"""
