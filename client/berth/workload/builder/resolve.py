"""Resolves a WorkloadItem's config: the user's blocks override the controller's defaults, then the callbacks run.

A block is one scheduling setting, such as the policy. It replaces its default as a whole, not field by field. For
example, the user's `gang: {}` replaces a default gang of 8, so a callback must fill in the count. An empty block counts
as omitted.
"""

from dataclasses import replace

from berth.workload.builder.errors import BuilderError
from berth.workload.builder.item import PolicyData, SchedulingConfig, WorkloadInput, WorkloadItem
from berth.workload.models import (
    CompositePodGroupSchedulingPolicy,
    DisruptionMode,
    PodGroupResourceClaim,
    PodGroupSchedulingPolicy,
    SchedulingConstraints,
    TopologyConstraint,
    basic,
    gang,
    single,
    whole,
)


def resolve(item: WorkloadItem) -> SchedulingConfig:
    """Return an item's final settings: its defaults, replaced by the user's blocks, and then passed to its callbacks.

    Raises:
        BuilderError: a callback did not return a config.
    """
    defaults = item.default_config or SchedulingConfig()
    config = _override_defaults(defaults, user_config(item.input))

    for callback in item.callbacks:
        if callback is None:
            continue
        config = callback(config)
        if not isinstance(config, SchedulingConfig):
            raise BuilderError(f"a callback of item {item.name!r} must return a SchedulingConfig", item.path)
    return config


def user_config(blocks: WorkloadInput) -> SchedulingConfig:
    """Return the config that the user's blocks specify, without defaults."""
    claims = blocks.resource_claims.data or ()
    # Each block is rebuilt from its known fields, which leaves out the unknown fields that a model keeps in `extra`.
    return SchedulingConfig(
        policy=policy_of(blocks.policy.data),
        constraints=_copy_constraints(blocks.constraints.data),
        disruption_mode=_normalise_mode(blocks.disruption_mode.data),
        resource_claims=tuple(_copy_claim(claim) for claim in claims),
    )


def _override_defaults(defaults: SchedulingConfig, user: SchedulingConfig) -> SchedulingConfig:
    policy = user.policy or defaults.policy
    constraints = user.constraints or defaults.constraints
    mode = user.disruption_mode or defaults.disruption_mode
    claims = user.resource_claims or defaults.resource_claims
    return replace(defaults, policy=policy, constraints=constraints, disruption_mode=mode, resource_claims=claims)


def policy_of(data: PolicyData | None) -> PodGroupSchedulingPolicy | None:
    """Convert a policy block to a leaf policy. A config uses that type for a composite too.

    If both `basic` and `gang` are set, `basic` wins; validation reports that error.
    """
    if data is None:
        return None
    if data.basic is not None:
        return basic()
    if data.gang is None:
        return None
    if isinstance(data, CompositePodGroupSchedulingPolicy):
        return gang(data.gang.min_group_count)
    return gang(data.gang.min_count)


def _copy_constraints(data: SchedulingConstraints | None) -> SchedulingConstraints | None:
    if data is None or not data.topology:
        return None
    return SchedulingConstraints(topology=tuple(TopologyConstraint(key=item.key) for item in data.topology))


def _normalise_mode(data: DisruptionMode | None) -> DisruptionMode | None:
    """Normalise a disruption mode block. If both `single` and `all` are set, `single` wins."""
    if data is None:
        return None
    if data.single is not None:
        return single()
    if data.all is not None:
        return whole()  # the mode `all`
    return None


def _copy_claim(data: PodGroupResourceClaim) -> PodGroupResourceClaim:
    return PodGroupResourceClaim(
        name=data.name,
        resource_claim_name=data.resource_claim_name,
        resource_claim_template_name=data.resource_claim_template_name,
    )
