"""The plugin interfaces, and the engine that runs the plugins in a scheduling cycle. Does no I/O and reads no clock.

A plugin evaluates an item against a whole pool at once and returns one value per row (candidate). The result is the
same as filtering one candidate at a time and stopping at its first rejection.
"""
