"""Finds remedies: changes with which a whole request fits, such as "2 more Nodes like n1".

A kind only proposes changes (see `framework/advice.py`). This package proves each proposal by simulating it, and
reports only those that help. So "It would fit with ..." in `berth why` and `berth simulate` has been tried.

In reading order:

- `search`: goes through the proposals from the least harmful one on, within a limit on the work.
- `simulated`: proves a proposal for Simulate, by running the whole request again.
- `pending`: the entry point for Explain, which uses the modules below.
- `pending_set`: collects the Pending items that a remedy must place together.
- `proof`: proves a proposal on these items.
- `backlog`: plays the work that is ahead in the queue, and would get new capacity first.
- `arrivals`: lets Nodes join one by one, to count those that other waiting work takes.
- `runs`: proves the proposals for a Run, and finds how many Runtime Pods its pool lacks.
- `rollouts`: the state of a Deployment or a StatefulSet, and what its controller would do after a change.
- `rollout_finder`: finds that state for a Pod.
- `rehearsals`: plays a proposal under that controller, to find the steps that it needs, such as "delete pod/web-0".
"""
