"""Preemption: evicts items of lower priority so that a waiting item or group fits.

A preemptor is a pending item or a tree of groups, and a unit is a set of victims that can only be evicted together.
`search` chooses the victims and the placement, and `planner` runs it to get a `Preemption`. `previewer` only describes
it. `default_preemption` adopts it, and `actuator` carries it out. docs/design/preemption.md explains the parts.
"""
