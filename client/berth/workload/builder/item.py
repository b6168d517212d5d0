"""The builder's input: a tree of items, each with defaults, the user's blocks, and callbacks.

An item is one part of a workload, such as its workers, and becomes one template. A block (building block) is one
scheduling setting that the controller's own API embeds, such as the policy or the disruption mode.

An item records the path of each block in that API, so that an error names the field that the user wrote. These types
are immutable and check only the types of their fields: `expect` raises BuilderError for a wrong type, and accepts None.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Generic, TypeAlias, TypeVar

from berth.workload.builder.errors import BuilderError
from berth.workload.builder.expect import expect, expect_claims
from berth.workload.models import (
    CompositePodGroupSchedulingPolicy,
    DisruptionMode,
    GangSchedulingPolicy,
    PodGroupResourceClaim,
    PodGroupSchedulingPolicy,
    SchedulingConstraints,
)
from berth.workload.type_checks import describe

DataT_co = TypeVar("DataT_co", covariant=True)

PolicyData: TypeAlias = PodGroupSchedulingPolicy | CompositePodGroupSchedulingPolicy


@dataclass(frozen=True, slots=True, kw_only=True)
class SchedulingConfig:
    """The scheduling settings of one item, for both leaves and composites.

    Attributes:
        policy: the scheduling policy. None means basic. A composite also keeps its count in `gang.min_count`.
        constraints: the topology constraints. None means that there are none.
        disruption_mode: whether members may be evicted one by one. None leaves the API server's default, `single`.
        resource_claims: the ResourceClaims that the group's Pods share. Only a leaf can have any.
        priority_class_name: the PriorityClass. It must be the same in all items, or the API server rejects them.
        preemption_policy: whether the group may preempt. None means the policy of its PriorityClass, if that is known.
    """

    policy: PodGroupSchedulingPolicy | None = None
    constraints: SchedulingConstraints | None = None
    disruption_mode: DisruptionMode | None = None
    resource_claims: tuple[PodGroupResourceClaim, ...] = ()
    priority_class_name: str = ""
    preemption_policy: str | None = None

    def __post_init__(self) -> None:
        expect("policy", self.policy, PodGroupSchedulingPolicy)
        expect("constraints", self.constraints, SchedulingConstraints)
        expect("disruption_mode", self.disruption_mode, DisruptionMode)
        expect_claims("resource_claims", self.resource_claims)

    def with_min_count(self, count: int) -> "SchedulingConfig":
        """Return the config with `count` filled in, if its policy is a gang without a count; otherwise unchanged."""
        policy = self.policy
        if policy is None or policy.gang is None:
            return self
        if policy.gang.min_count is not None:
            return self
        gang = GangSchedulingPolicy(min_count=count)
        return replace(self, policy=PodGroupSchedulingPolicy(basic=policy.basic, gang=gang))


Callback: TypeAlias = Callable[[SchedulingConfig], SchedulingConfig]
"""A function that fills in what only the controller knows, such as the number of Pods, and returns a new config."""


def default_min_count(count: int) -> Callback:
    """Return a callback that fills in a missing gang count, so that `gang: {}` becomes a gang of `count`."""
    return lambda config: config.with_min_count(count)


@dataclass(frozen=True, slots=True)
class Block(Generic[DataT_co]):
    """One building block from the user's object, and its path relative to the item.

    Attributes:
        data: the block, or None if the user omitted it.
        path: the block's field, such as "schedulingPolicy". If empty, errors are reported at the item's path.
    """

    data: DataT_co | None = None
    path: str = ""

    def __post_init__(self) -> None:
        expect("path of the block", self.path, str)


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadInput:
    """The building blocks that the user may set on one item. A composite has no resource claims."""

    policy: Block[PolicyData] = Block()
    constraints: Block[SchedulingConstraints] = Block()
    disruption_mode: Block[DisruptionMode] = Block()
    resource_claims: Block[Sequence[PodGroupResourceClaim]] = Block()

    def __post_init__(self) -> None:
        for name in ("policy", "constraints", "disruption_mode", "resource_claims"):
            block = getattr(self, name)
            if not isinstance(block, Block):
                raise BuilderError(f"{name}: expected Block, not {describe(block)}; write Block(value, PATH)")

        policy_types = (PodGroupSchedulingPolicy, CompositePodGroupSchedulingPolicy)
        expect("policy", self.policy.data, policy_types, self.policy.path)
        expect("constraints", self.constraints.data, SchedulingConstraints, self.constraints.path)
        expect("disruption_mode", self.disruption_mode.data, DisruptionMode, self.disruption_mode.path)
        expect_claims("resource_claims", self.resource_claims.data, self.resource_claims.path)


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadItem:
    """One part of a workload, such as its workers. A *leaf* has Pods, and a *composite* has other items as children.

    Attributes:
        name: the name of the template. It must be a DNS label that is unique in the tree.
        path: the item's path in the controller's API, such as "spec.scheduling". With "", error paths are relative.
        default_config: the default for each block that the user omits.
        input: the user's blocks.
        callbacks: functions that transform the resolved config, in order. They run in `validate` and again in
            `build_workload`, so they must be deterministic. None is skipped.
        children: leaves, composites or both.
    """

    name: str
    path: str = ""
    default_config: SchedulingConfig | None = None
    input: WorkloadInput = WorkloadInput()
    callbacks: Sequence[Callback | None] = ()
    children: Sequence["WorkloadItem"] = ()

    def __post_init__(self) -> None:
        expect("name of an item", self.name, str)
        expect("path of an item", self.path, str)
        expect("default_config", self.default_config, SchedulingConfig, self.path)
        expect("input", self.input, WorkloadInput, self.path)

    @property
    def is_composite(self) -> bool:
        """Whether the item becomes a CompositePodGroupTemplate."""
        return len(self.children) > 0

    def at(self, block: Block[object]) -> str:
        """Return the full path of one of the item's blocks."""
        return ".".join(part for part in (self.path, block.path) if part)
