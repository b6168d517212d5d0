"""How long jobs wait, when days of work are played through the real service and driver on a virtual clock.

- `__main__`: the command, and its table.
- `work`: jobs and their cluster, and the generated cases.
- `trace`: reads the jobs or Runs of a real cluster.
- `replay`, `runs`: play Pods and Runs on Berth.
- `models`: plays it on plain schedulers, for comparison.
- `preemption`: plays it with evictions, on Berth and on a model. `progress` counts the work that they cost.
"""
