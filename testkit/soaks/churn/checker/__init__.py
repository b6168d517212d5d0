"""Checks every change of a cluster against the invariants. It imports nothing from Berth.

To add an invariant, write a function or class of the type `state.Invariant`, and name it in `checking.invariants`.
It must allow for a scheduler that sees each change of others late.
"""
