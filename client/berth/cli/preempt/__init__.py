"""`berth preempt`: shows which Pods would be evicted.

- `command`: parses the command line.
- `previews`: makes the calls, also for `why`.
"""
