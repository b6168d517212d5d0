"""Lints group manifests without a cluster: finds what an API server would reject, and mistakes that it would accept.

`berth.manifests` reads the input, and `berth.workload` has the rules for fields. Objects without rules are counted as
skipped.
"""
