"""The validation rules of scheduling.k8s.io, one topic per module. `berth.workload.review` combines them.

Field paths and reasons match Kubernetes exactly. The wording of messages may differ.

What the rules share:

- `case`: the context of a request, and the signature of a rule.
- `formats`: the formats of names and labels.
- `shapes`: unions, and lists with unique keys.

Entry points:

- `objects`: whole Workloads and groups, with their references and conditions.
- `neighbours`: PriorityClasses, and a Pod's reference to its group.
- `blocks`: single scheduling settings that another API embeds.

Single fields:

- `metadata`: names, labels, annotations, owners and finalizers.
- `scheduling`: the policy, the constraints, the disruption mode and the priority.
- `claims`: resource claims and their statuses.

Several fields together:

- `templates`: each template, and the lists of templates.
- `tree`: a whole tree of templates: its names, its depth, and each template against its parent.
"""

from berth.workload.validation.blocks import (
    validate_constraints_block,
    validate_disruption_mode_block,
    validate_policy_block,
)
from berth.workload.validation.case import Case
from berth.workload.validation.objects import (
    composite_pod_group,
    composite_pod_group_status,
    pod_group,
    pod_group_status,
    workload,
)

__all__ = [
    "Case",
    "composite_pod_group",
    "composite_pod_group_status",
    "pod_group",
    "pod_group_status",
    "validate_constraints_block",
    "validate_disruption_mode_block",
    "validate_policy_block",
    "workload",
]
