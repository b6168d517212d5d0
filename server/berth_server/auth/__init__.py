"""Authentication, authorization, audit and rate limits, for any transport.

In the order in which a call meets them:

- `callers`: the identity of the current caller.
- `access`: authenticates a caller, and checks one right.
- `review_cache`: caches the API server's answers for `access`.
- `rechecks`: ends an open call whose caller has lost its access.
- `rate_limiter`: limits the calls per second of each caller.
- `audit`: logs each write that a caller requests.
- `rights`: the RBAC verbs and resources.
- `authorizing`, `authorizing_inspection`: check the rights that each call needs, and decide what to redact.
- `redaction`: hides the candidates, Pods and Runs that the caller may not list.
"""
