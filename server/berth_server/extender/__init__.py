"""The HTTP extender: the transport through which kube-scheduler calls Berth.

A request from `web.listener` passes through these files, and `placement.extender` makes the decisions:

- `handler`: routes, authenticates and limits one request, and turns errors into responses.
- `verbs`: filter, prioritize, preempt and bind.
- `wire`: the JSON of the requests and responses.
"""
