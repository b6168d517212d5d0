"""How many Runs fail, and how long Runs wait, while ordinary things happen to a pool of Runtime Pods.

- `__main__`: the command, and its table.
- `scenarios`: what happens, such as a drain or a rollout.
- `pool`: a model of the Nodes and of the Deployment of Runtime Pods.
- `play`: a stream of Runs and a model of kruntimes, around the real service and driver on a virtual clock.
"""
