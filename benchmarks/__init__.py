"""Benchmarks of user-visible performance, with limits. They are separate from the tests, which never assert timings.

A machine's speed can drift by a factor of two within an hour. A limit on speed is therefore a ratio to something
measured in the same run: another case, or the yardstick (a fixed Python and numpy workload).
"""
