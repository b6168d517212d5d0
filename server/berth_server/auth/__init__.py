"""Authentication, authorization, audit and rate limits, for any transport.

In the order in which a call meets them:

- `callers`: the identity of the current caller.
- `access`: authenticates a caller, and checks one right.
- `review_cache`: caches the API server's answers for `access`.
- `rate_limiter`: limits the calls per second of each caller.
- `audit`: logs each write that a caller requests.
- `rights`: the RBAC verbs and resources.
- `authorizing`, `authorizing_inspection`: check the rights that each call needs, and decide what to redact.
- `item_redactor`: decides which other Pods and Runs an answer may name.
- `redaction`: removes from a result what the caller may not see.
"""
