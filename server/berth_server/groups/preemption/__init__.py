"""Chooses the victims of a preemption. It does no I/O and changes nothing.

A preemptor is a pending item (a Pod or Run) or a tree of groups. A victim unit is a set of items that can only be
evicted together. `choice.choose` is the entry point, and docs/design/preemption.md explains the search.
"""
