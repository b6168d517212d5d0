"""Describes each pool of Runtime Pods: who fills it, what waits for it, and how many Pods it lacks.

- `survey`: builds the summary of each pool, for ListRuntimes and for the gauges.
- `pod_state`: the state of one Runtime Pod, and what to do about it.
- `pod_use`: what is used and what is free on one Runtime Pod.
- `demand`: tells the Runs that wait for a Pod from those that no further Pod would help.
- `packing`: estimates the lacking Pods, for an autoscaler, and for a backlog that is too large to simulate.
- `gauges`: exports the summaries as metrics.
"""
