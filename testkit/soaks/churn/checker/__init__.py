"""Checks every change of a cluster against the invariants. It imports nothing from Berth.

It has a module for each sort of invariant, and follows a single watch of etcd, which has the writes of all kinds in
their true order. The soak changes no Node, and leaves out Pod affinity and topology spread, because the checker could
not tell a violation from a decision on a slightly older view.

To add an invariant, write a function or class of the type `state.Invariant`, and name it in `checking.invariants`.
It must allow for a scheduler that sees each change of others late.
"""
