"""Answers `berth history`. `inspection.history` has the jobs, and sums them up.

- `answer`: the entry point. It reads the record, and makes a report for each Runtime, or for one build.
- `sources`: reads the objects from files or from a cluster. `objects` has their structs.
- `record`: turns those objects into jobs and pools.
- `what_if`: decides whether a record may be replayed, and searches for the fewest Pods.
- `replay`: plays jobs through the real scheduler. `stage` is the cluster in which that scheduler runs.
"""
