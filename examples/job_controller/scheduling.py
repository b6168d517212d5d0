"""Converts a job to the builder's tree: the field path of each block, the defaults, and the options users may set."""

from berth.workload import PriorityClasses, basic
from berth.workload.builder import (
    FROZEN,
    Block,
    Builder,
    BuildOptions,
    Frozen,
    ModeOption,
    PolicyOption,
    SchedulingConfig,
    WorkloadInput,
    WorkloadItem,
    default_min_count,
    generate_workload_name,
)
from examples.job_controller.job import AnyScheduling, GroupScheduling, Job, Part


def builder_of(job: Job, classes: PriorityClasses | None = None) -> Builder:
    """Return a new builder for the job. Pass the cluster's PriorityClasses to get correct preemption policies."""
    options = BuildOptions(
        name=generate_workload_name(job.metadata.name, job.metadata.uid),
        namespace=job.metadata.namespace,
        owner=job.owner_reference,
        allowed_policies=frozenset(PolicyOption),
        allowed_disruption_modes=frozenset(ModeOption),
        frozen=FROZEN | {Frozen.MIN_GROUP_COUNT},  # this controller never updates a CompositePodGroup
        priority_classes=classes,
    )
    return Builder(item_of(job.root), options)


def item_of(part: Part) -> WorkloadItem:
    """Convert a part. The default policy is basic; a gang without a minimum needs all its Pods or roles."""
    return WorkloadItem(
        name=part.name,
        path=f"{part.path}.scheduling",
        default_config=SchedulingConfig(policy=basic(), priority_class_name=part.priority_class_name),
        input=input_of(part.scheduling),
        callbacks=[default_min_count(max(1, part.parallelism))],  # a suspended job has 0; a gang needs at least 1
        children=[item_of(role) for role in part.roles],
    )


def input_of(scheduling: AnyScheduling | None) -> WorkloadInput:
    """Return the blocks that the user set, each with its field name."""
    said = scheduling or GroupScheduling()
    claims = said.resource_claims if not isinstance(said, GroupScheduling) else ()
    return WorkloadInput(
        policy=Block(said.scheduling_policy, "schedulingPolicy"),
        constraints=Block(said.scheduling_constraints, "schedulingConstraints"),
        disruption_mode=Block(said.disruption_mode, "disruptionMode"),
        resource_claims=Block(claims, "resourceClaims"),
    )
