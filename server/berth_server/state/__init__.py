"""Berth's model of the cluster, updated event by event.

The ledger, which has the use of each candidate by UID, is the source of truth, and the pools' columns mirror it.
Rebuilding the state from a list of the objects gives the same result, whatever the order of events. This package does
no I/O and reads no clock: callers pass in the time.
"""
