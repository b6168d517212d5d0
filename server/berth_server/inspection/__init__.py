"""Answers questions about the cluster and the scheduler: lists, Explain, Simulate, dumps and replay.

Nothing here reserves or binds, and the scheduler imports none of these modules.

In reading order:

- `inspector`: implements the read-only API. It passes each call to the modules and packages below.
- `lists`: the pages of the List calls.
- `server_info`: the views, profiles and counts of GetServerInfo.
- `group_list`: the state of each group, for ListGroups.
- `standing`: standing reservations in lists and explanations.
- `scope`: what the server has looked at, so that an empty answer does not mislead.
- `watch`: the stream of scheduling decisions.
- `gauges`: updates the gauges among the metrics.
- `explain/`: why an item waits.
- `reports/`: adds to an explanation what Events, workloads and Kueue say.
- `simulate/`: whether something would fit, on a copy of the state. It also forecasts drains and upgrades.
- `remedies/`: changes that are proven to make something fit.
- `hints`: cheap suggestions without a proof, where there are no remedies.
- `replay/`: writes and reads dumps, and repeats their decisions.
"""
