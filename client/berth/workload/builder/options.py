"""A controller's build options: the Workload's identity and owner, the allowed choices, and the immutable parts."""

from collections.abc import Collection
from dataclasses import dataclass
from enum import StrEnum

from berth.workload.admission import PriorityClasses
from berth.workload.models import OwnerReference


class PolicyOption(StrEnum):
    """A scheduling policy that a controller can allow."""

    BASIC = "basic"
    """Each Pod is scheduled on its own."""
    GANG = "gang"
    """A minimum number of Pods starts together, or none does."""


class ModeOption(StrEnum):
    """A disruption mode that a controller can allow."""

    SINGLE = "single"
    """Members may be evicted one by one."""
    ALL = "all"
    """The group may only be evicted as a whole."""


class Frozen(StrEnum):
    """A setting that may not change after creation. Setting it, unsetting it or reordering it counts as a change."""

    POLICY_VARIANT = "policyVariant"
    """Whether the policy is `basic` or `gang`."""
    CONSTRAINTS = "constraints"
    """The topology constraints."""
    DISRUPTION_MODE = "disruptionMode"
    """The disruption mode."""
    RESOURCE_CLAIMS = "resourceClaims"
    """The ResourceClaims that the group's Pods share."""
    MIN_GROUP_COUNT = "minGroupCount"
    """The count of a CompositePodGroup. Add this for Kubernetes 1.37, where that count is immutable."""


FROZEN: frozenset[Frozen] = frozenset(Frozen) - {Frozen.MIN_GROUP_COUNT}
"""The settings that the API server makes immutable in a Workload's templates. `gang.minCount` may change."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BuildOptions:
    """The identity of the Workload to build, and the rules of the controller that builds it.

    Attributes:
        name: the Workload's name.
        namespace: the namespace of the Workload and its groups.
        owner: the owner of the Workload and its groups, required to build a Workload. It is written as given, so set
            `controller=True` if the controller should recognise the objects as its own.
        allowed_policies: the scheduling policies that the controller supports. If empty, none is allowed.
        allowed_disruption_modes: the disruption modes that the controller supports. If empty, none is allowed.
        declarative_validation: whether `validate` checks the structure of the blocks. Set it to False if the
            controller's own API already does; the other checks still run.
        frozen: the parts that `validate` does not allow to change on update.
        priority_classes: the cluster's PriorityClasses, if known. Templates then get the preemption policy of their
            class.
    """

    name: str = ""
    namespace: str = ""
    owner: OwnerReference | None = None
    allowed_policies: Collection[PolicyOption] = frozenset()
    allowed_disruption_modes: Collection[ModeOption] = frozenset()
    declarative_validation: bool = True
    frozen: Collection[Frozen] = FROZEN
    priority_classes: PriorityClasses | None = None
