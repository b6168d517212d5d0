"""Lints group manifests without a cluster: finds what an API server would reject, and mistakes that it would accept.

`berth.manifests` reads the input, and `berth.workload` has the rules for fields. Objects without rules are counted as
skipped.

- `run`: the entry point, which `berth workload lint` calls.
- `target`: the Kubernetes version and the feature gates to lint for.
- `identity`: checks an object's kind and apiVersion.
- `judge`: validates one object as the API server would. `classes` supplies the PriorityClasses for that.
- `references`: checks the objects against each other.
- `findings`: the results, in each output format.
"""
