"""The HTTP extender: the transport through which kube-scheduler calls Berth.

A request passes through these files, and `placement.extender` makes the decisions:

- `server`: listens, with or without TLS.
- `handler`: routes, authenticates and limits one request, and turns errors into responses.
- `verbs`: filter, prioritize, preempt and bind.
- `wire`: the JSON of the requests and responses.
"""
