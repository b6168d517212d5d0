"""The plugin interfaces, and the engine that runs the plugins in a scheduling cycle. Does no I/O and reads no clock.

A pool is stored as arrays with one row per candidate. A plugin evaluates an item against the whole pool at once and
returns one value per row. The result is the same as filtering one candidate at a time and stopping at its first
rejection.
"""
