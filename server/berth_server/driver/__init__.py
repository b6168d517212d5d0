"""The scheduling loop, which pops items and groups from the queue and places them. It calls only `api.ports`.

`loop` has the whole driver. `app.serve` runs it inside the server, and `app.drive` in a process of its own.
"""
