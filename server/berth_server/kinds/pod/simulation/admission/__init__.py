"""Predicts the Pod that the API server would store for a manifest: its defaults and its default admission plugins.

A manifest that was never submitted lacks, for example, the requests that a LimitRange would add. Without them it would
seem to fit anywhere. In reading order:

- `chain`: the entry point, which runs the steps in the API server's order.
- `policies`: the LimitRanges, ResourceQuotas, RuntimeClasses and PriorityClasses of the cluster.
- `values`: helpers that read and change JSON of any shape.
- `handwritten`: applies the defaults to the objects of a cluster file.
- `defaults`: the API server's defaults.
- `limits`: the LimitRanger plugin.
- `class_plugins`: the Priority and RuntimeClass plugins.
- `validation`: the API server's validation.
- `quotas`: the ResourceQuota plugin.
- `claims`: the same steps for PersistentVolumeClaims and ResourceClaims.

Everything here works on plain JSON, and only `chain` raises. A value of the wrong type is left unchanged, and
`model.spec_parser` reports it when the Pod is parsed.
"""
