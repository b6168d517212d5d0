"""The two related kinds that the group rules use: PriorityClass and Pod.

Only the Pod fields that the rules read are typed. The others are kept unchanged and never validated.
"""

from typing import Any, ClassVar, TypeAlias

from berth.workload.models.groups import CompositePodGroup, PodGroup
from berth.workload.models.meta import ObjectMeta
from berth.workload.models.model import Int32, Model
from berth.workload.models.workloads import Workload


class PriorityClass(Model, frozen=True):
    """scheduling.k8s.io/v1 PriorityClass: a named priority and preemption policy."""

    metadata: ObjectMeta = ObjectMeta()
    value: Int32 = 0
    global_default: bool = False
    description: str = ""
    preemption_policy: str | None = None

    # The fields that an API server writes even when they are unset.
    served: ClassVar[frozenset[str]] = frozenset({"value"})

    @property
    def name(self) -> str:
        """The name that groups and Pods use."""
        return self.metadata.name


class PodSchedulingGroup(Model, frozen=True):
    """A Pod's reference to a PodGroup in its namespace. The PodGroup need not exist yet."""

    pod_group_name: str | None = None


class PodSpec(Model, frozen=True):
    """The fields of a Pod that have to do with groups."""

    scheduling_group: PodSchedulingGroup | None = None
    priority_class_name: str = ""
    priority: Int32 | None = None
    preemption_policy: str | None = None
    eviction_responders: tuple[Any, ...] = ()

    partial: ClassVar[bool] = True  # the fields that are not declared here are kept


class Pod(Model, frozen=True):
    """A v1 Pod, with only the fields that concern its group."""

    metadata: ObjectMeta = ObjectMeta()
    spec: PodSpec = PodSpec()

    partial: ClassVar[bool] = True  # the fields that are not declared here are kept


AnyObject: TypeAlias = Workload | PodGroup | CompositePodGroup | Pod | PriorityClass
