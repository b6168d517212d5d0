"""The judge of busy pools: the real service and driver under a random backlog, on a virtual clock.

- `world`: draws the pools, the Runs and what happens to them, and plays that on the service.
- `model`: the rule of order in plain Python, which judges each placement. It imports nothing from Berth.
- `gangs`: the same for a full cluster of GPU Nodes, with a backlog of gangs.
- `setups`: that cluster with the settings of a set-up, and with failures.
- `stories`: a small GPU cluster, in which a test says what happens.
- `jobs`: the controllers and kubelets of the last three.

`python -m testkit.busy 0-199` plays a range of seeds for Runs. Add `gangs`, `all-pods` or `training` for the others.
Add `two-drivers` to let two drivers race for the queue.
"""
