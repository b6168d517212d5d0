"""Answers questions about the cluster and the scheduler: lists, Explain, Simulate, dumps and replay.

Nothing here reserves or binds, and the scheduler imports none of these modules.

In reading order:

- `inspector`: implements the read-only API. It passes each call to the modules and packages below.
- `lists`, `queue_pages`: the pages of the List calls. `kept_listings` has the queue's order between two pages.
- `server_info`: describes the server, and what it has looked at.
- `standing`: standing reservations in lists and explanations.
- `watch`: the stream of scheduling decisions.
- `pools/`: the use and the backlog of each pool of Runtime Pods, for ListRuntimes and the gauges.
- `gauges`: updates the gauges among the metrics.
- `explain/`: why an item waits.
- `advice/`: puts the cause of a waiting Pod into words, and proposes changes that may help.
- `reports/`: adds to an explanation what Events, workloads and Kueue say.
- `simulate/`: whether something would fit, on a copy of the state. It also forecasts drains and upgrades.
- `controllers/`: the models of workload controllers, with which forecasts and remedies play a rollout.
- `gate/`: tries a Helm upgrade with dry runs on the API server, before it is simulated.
- `remedies/`: changes that are proven to make something fit.
- `hints`: cheap suggestions without a proof, where there are no remedies.
- `replay/`: writes and reads dumps, and repeats their decisions.
- `history/`: sums up past Runs, for `berth history`.
"""
