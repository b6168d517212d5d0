"""Berth's model of the cluster, updated event by event.

The ledger records the resource usage of each candidate and is the source of truth. Each pool mirrors the ledger in
numpy arrays.

Rebuilding the state from a list of the objects gives the same result, whatever the order of events. This package does
no I/O and reads no clock: callers pass in the time.
"""
