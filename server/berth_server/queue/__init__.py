"""The scheduling queue: decides when each pending item is tried, and which events it waits for.

The package does no I/O. The caller passes in the time, as monotonic seconds, and the source of jitter. Rejection
reasons are opaque strings here, and a table maps each one to its queueing hints.
"""
