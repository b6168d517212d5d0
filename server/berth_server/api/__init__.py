"""Requests, results, errors and ports: the values that callers and the scheduler exchange."""
