"""Finds remedies: changes with which a whole request fits, such as "2 more Nodes like n1".

A kind only proposes changes (see `framework/advice.py`). This package proves each proposal by simulating it, and
reports only those that help. So "It would fit with ..." in `berth why` and `berth simulate` has been tried.

In reading order:

- `search`: goes through the proposals from the least harmful one on, within a limit on the work.
- `simulated`: proves a proposal for Simulate, by running the whole request again.
- `pending`: proves a proposal for Explain, on the Pending items of a workload or a group.
- `rollouts`: plays a proposal under a Deployment or a StatefulSet, and adds the steps that the rollout needs.
"""
