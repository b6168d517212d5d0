"""Shorthand constructors for common values: `gang(4)`, `basic()`, `topology("rack")`."""

from berth.workload.models.model import Empty
from berth.workload.models.parts import (
    CompositeGangSchedulingPolicy,
    CompositePodGroupSchedulingPolicy,
    DisruptionMode,
    GangSchedulingPolicy,
    PodGroupResourceClaim,
    PodGroupSchedulingPolicy,
    SchedulingConstraints,
    TopologyConstraint,
)


def basic() -> PodGroupSchedulingPolicy:
    """Return the policy `basic: {}`, which schedules each Pod independently."""
    return PodGroupSchedulingPolicy(basic=Empty())


def gang(min_count: int | None = None) -> PodGroupSchedulingPolicy:
    """Return a policy that schedules at least `min_count` Pods or none.

    The count may be omitted only where another API embeds the policy and its controller fills in the count.
    """
    return PodGroupSchedulingPolicy(gang=GangSchedulingPolicy(min_count=min_count))


def composite_basic() -> CompositePodGroupSchedulingPolicy:
    """Return the composite policy `basic: {}`, which schedules each child independently."""
    return CompositePodGroupSchedulingPolicy(basic=Empty())


def composite_gang(min_group_count: int | None = None) -> CompositePodGroupSchedulingPolicy:
    """Return a policy that schedules at least `min_group_count` children or none.

    The count may be omitted only where another API embeds the policy and its controller fills in the count.
    """
    return CompositePodGroupSchedulingPolicy(gang=CompositeGangSchedulingPolicy(min_group_count=min_group_count))


def topology(key: str) -> SchedulingConstraints:
    """Return a constraint that keeps all Pods of the group in one domain of the node label `key`."""
    return SchedulingConstraints(topology=(TopologyConstraint(key=key),))


def single() -> DisruptionMode:
    """Return the mode `single: {}`, in which members may be preempted one by one."""
    return DisruptionMode(single=Empty())


def whole() -> DisruptionMode:
    """Return the mode `all: {}`, in which the group may only be preempted as a whole."""
    return DisruptionMode(all=Empty())


def claim(name: str, *, claim_name: str | None = None, template_name: str | None = None) -> PodGroupResourceClaim:
    """Return a claim that the group's Pods share, which names a ResourceClaim or a ResourceClaimTemplate.

    Raises:
        ValueError: neither or both are given.
    """
    sources = [source for source in (claim_name, template_name) if source is not None]
    if len(sources) != 1:
        raise ValueError(f"claim {name!r} needs exactly one of claim_name and template_name")
    return PodGroupResourceClaim(name=name, resource_claim_name=claim_name, resource_claim_template_name=template_name)
