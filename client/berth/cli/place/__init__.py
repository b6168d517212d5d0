"""The verbs that place by hand: `berth plan`, `reserve`, `bind` and `release`.

- `plan`: the verb `plan`, which chooses candidates.
- `plan_batch`: makes the calls of `plan` for single Pods and Runs.
- `writes`: the verbs `reserve`, `bind` and `release`.
- `groups`: makes the calls of these verbs for groups.
"""
