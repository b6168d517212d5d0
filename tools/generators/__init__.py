"""Generates documents and tables from the chart, from recorded verdicts and from Kubernetes' sources.

- `chart_values`: the chart's README.
- `rule_sets`: the page on the rule sets of the Workload API.
- `scheduler_rules`: the page on kube-scheduler's rules.
- `feature_gates`: the feature gates that this page names.
- `manifest_fields`: the field names of the built-in kinds.
"""
