"""Generates code, documents and tables from the SDK, the chart, recorded verdicts and Kubernetes' sources.

- `sync_calls`: the methods of the blocking client.
- `chart_values`: the chart's README.
- `rule_sets`: the page on the rule sets of the Workload API.
- `scheduler_rules`: the page on kube-scheduler's rules.
- `feature_gates`: the feature gates that this page names.
- `manifest_fields`: the field names of the built-in kinds.
"""
