"""The scheduling loop, which pops items and groups from the queue and places them. It calls only `api.ports`."""
