"""Computes the conditions that the groups of a tree should show. `placement.status` writes them.

- `failures`: the reason and the message of each group after a failed attempt.
- `conditions`: the conditions of each group, from these failures and from the members that are scheduled.
"""
