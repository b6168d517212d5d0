"""Plays ordinary days of a pool of Runtime Pods, and shows what a change makes worse than in the last release.

The real scheduler and guard run beside the test kit's kruntimes, on a virtual clock.

- `__main__`: the command.
- `days`: the named days, and how a seed draws one.
- `rules`: the rules for Runs that are a matter of policy, the day that needs each, and how to switch it off.
- `work`: the tasks, Workflows, sessions and functions that arrive in a day.
- `play`: plays one day. `pool` is its Nodes and its Deployment, and `users` submit its work.
- `outcomes`: what a day has cost each class of work, and when that is clearly worse. `released.jsonl` has those of the
  last release.
- `report`: the tables. `story` tells what has happened in one day.
"""
