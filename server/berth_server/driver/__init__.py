"""The scheduling loop, which pops items and groups from the queue and places them. It calls only `api.ports`.

`app.serve` runs the driver inside the server, and `app.drive` in a process of its own.

- `loop`: the driver.
- `four_calls`: the same driver with Filter, Score and Reserve in place of Plan.
- `plan_order`: the lock that makes plans start in queue order.
- `error_log`: which errors of an attempt are logged, and in which words.
"""
