"""Builds a Workload and its groups from the building blocks in a controller's own API, and validates them.

    from berth.workload import gang, OwnerReference
    from berth.workload.builder import (
        Block, Builder, BuildOptions, PolicyOption, ModeOption, WorkloadInput, WorkloadItem, default_min_count,
    )

    item = WorkloadItem(
        name="workers",
        path="spec.scheduling",
        input=WorkloadInput(policy=Block(job.scheduling_policy, "schedulingPolicy")),
        callbacks=[default_min_count(job.parallelism)],
    )
    options = BuildOptions(
        name="training", namespace="ml", owner=job.owner_reference,
        allowed_policies={PolicyOption.BASIC, PolicyOption.GANG}, allowed_disruption_modes={ModeOption.SINGLE},
    )
    builder = Builder(item, options)
    errors = builder.validate()                                   # each names the field that the user wrote
    workload = builder.build_workload()                           # create this first,
    group = builder.new_pod_group("training-workers", "workers")  # then the groups, parents first, then Pods

It follows Kubernetes' Go library k8s.io/component-helpers/scheduling/schedulingv1/workloadbuilder (v0.38). The guide
for controller authors lists where and why it differs.

A `WorkloadItem` is one part of a workload, such as its workers, and a *block* is one scheduling setting of that part.

The input:

- `item`: the tree of items, with their blocks, defaults and callbacks.
- `options`: the Workload's name and owner, and what the controller allows.
- `expect`, `errors`: check the types of the input, and report a controller's mistakes.

Building:

- `build`: `Builder`, the entry point.
- `resolve`: merges an item's defaults, blocks and callbacks into one config.
- `compile`: turns the items into templates. `preemption` chooses their preemption policy.
- `templates`: builds groups from templates.
- `names`: generates the names of Workloads and groups.
- `counts`: copies a changed `minCount` to stored objects.

Validating:

- `validate`: checks the user's object, and reports each error at the field that the user wrote.
- `tree`: the structure of the tree, and the API server's limits.
"""

from berth.workload.builder.build import Builder
from berth.workload.builder.counts import counts_of, with_count, with_counts
from berth.workload.builder.errors import BuilderError
from berth.workload.builder.item import (
    Block,
    Callback,
    SchedulingConfig,
    WorkloadInput,
    WorkloadItem,
    default_min_count,
)
from berth.workload.builder.names import generate_pod_group_name, generate_workload_name
from berth.workload.builder.options import FROZEN, BuildOptions, Frozen, ModeOption, PolicyOption
from berth.workload.builder.resolve import resolve
from berth.workload.builder.templates import TemplatePlace, walk_templates

__all__ = [
    "FROZEN",
    "Block",
    "BuildOptions",
    "Builder",
    "BuilderError",
    "Callback",
    "Frozen",
    "ModeOption",
    "PolicyOption",
    "SchedulingConfig",
    "TemplatePlace",
    "WorkloadInput",
    "WorkloadItem",
    "counts_of",
    "default_min_count",
    "generate_pod_group_name",
    "generate_workload_name",
    "resolve",
    "walk_templates",
    "with_count",
    "with_counts",
]
