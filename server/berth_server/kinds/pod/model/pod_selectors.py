"""The structs of Services and of the controllers that keep a number of Pods, such as ReplicaSets.

Placement needs their selectors. A Pod without spread constraints of its own is spread by default, away from the other
Pods of its Services and its controller. So the state stores one Selector for each object. An object that selects
nothing, or everything, is not stored.

A controller's other fields, such as its template and its status, tell which gang it declares, how many Pods it has
failed to create, and which Pods it would create next.

The structs form a hierarchy. A `Selecting` object has a selector: it is a Service, or a `Replicating` controller.
Pods and controllers both name their owners, so their common metadata, `PodMeta`, is here too. A Pod's `PodNeeds` keeps
its owner as a `Controller`.
"""

from typing import Any, ClassVar, Final

import msgspec

from berth_server.objects.faults import Faults
from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.frozen import Frozen
from berth_server.objects.resources import ObjectMeta, Resource
from berth_server.objects.selectors import Selector, compile_selector


class OwnerReference(msgspec.Struct, frozen=True, rename="camel"):
    """One entry of `metadata.ownerReferences`."""

    api_version: str | None = None
    kind: str | None = None
    name: str | None = None
    controller: bool | None = None
    selector: Any = None
    """The owner's LabelSelector, in a Pod that Berth builds from a manifest. Kubernetes has no such field."""
    uid: str | None = None


class PodMeta(ObjectMeta, frozen=True, rename="camel"):
    """The fields that Berth reads from the `metadata` of a Pod, or of a Pod's controller, such as a Job.

    One struct serves both, because a controller has owners too.
    """

    owner_references: list[OwnerReference] | None = None
    deletion_grace_period_seconds: int | None = None
    finalizers: Any = None

    def controller_for_default_spread(self) -> OwnerReference | None:
        """Return the reference to the Pod's controller, if default spreading applies to that kind of controller."""
        for owner in self.owner_references or ():
            if owner.controller:
                is_spread_by_default = (owner.api_version, owner.kind) in _SPREAD_CONTROLLERS
                return owner if is_spread_by_default else None
        return None


class SelectingSpec(msgspec.Struct, frozen=True):
    """The one field that Berth reads from the `spec` of a Service or controller."""

    selector: Any = None


class Selecting(Resource, frozen=True, rename="camel"):
    """An object that selects Pods."""

    has_label_map: ClassVar[bool] = False
    """Whether `spec.selector` is a map of labels. Otherwise it is a LabelSelector."""
    spec: SelectingSpec | None = None

    def selector(self) -> Selector | None:
        """Return the selector, or None if it is absent, empty or malformed."""
        raw = None if self.spec is None else self.spec.selector
        label_selector = {"matchLabels": raw} if self.has_label_map else raw
        return _compile_unless_empty(label_selector)


class ServiceResource(Selecting, frozen=True):
    """A Service. Default spreading uses its selector for every Pod of its namespace that it selects."""

    kind: ClassVar[str] = "Service"
    has_label_map: ClassVar[bool] = True


class ReplicatingSpec(SelectingSpec, frozen=True, rename="camel", omit_defaults=True):
    """The fields of a controller's `spec` that say which Pods it wants."""

    replicas: int | None = None
    pod_management_policy: str | None = None
    template: Any = None
    update_strategy: Any = None
    ordinals: Any = None
    service_name: Any = None
    volume_claim_templates: Any = None


class ControllerCondition(msgspec.Struct, frozen=True, rename="camel"):
    """One entry of `status.conditions` of a controller."""

    type: str = ""
    status: Any = None
    message: str | None = None
    last_transition_time: Any = None


class ReplicatingStatus(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """The fields of a controller's `status` that say how many Pods it has."""

    replicas: int | None = None
    ready_replicas: int | None = None
    conditions: list[ControllerCondition] | None = None
    current_revision: str | None = None
    update_revision: str | None = None
    updated_number_scheduled: int | None = None
    desired_number_scheduled: int | None = None
    current_number_scheduled: int | None = None


class Replicating(Selecting, frozen=True):
    """A controller that keeps a number of Pods."""

    metadata: PodMeta
    spec: ReplicatingSpec | None = None
    status: ReplicatingStatus | None = None


class ReplicationController(Replicating, frozen=True):
    """A ReplicationController. Default spreading uses its selector for the Pods that it controls."""

    kind: ClassVar[str] = "ReplicationController"
    has_label_map: ClassVar[bool] = True


class ReplicaSet(Replicating, frozen=True):
    """A ReplicaSet. Default spreading uses its selector for the Pods that it controls."""

    kind: ClassVar[str] = "ReplicaSet"


class StatefulSet(Replicating, frozen=True):
    """A StatefulSet. Default spreading uses its selector for the Pods that it controls."""

    kind: ClassVar[str] = "StatefulSet"


class DaemonSet(Replicating, frozen=True):
    """A DaemonSet. It does not affect placement."""

    kind: ClassVar[str] = "DaemonSet"


class Controller(Frozen):
    """The ReplicaSet, StatefulSet or ReplicationController of a Pod."""

    kind: str
    name: str
    selector: Selector | None = None
    """The selector of a controller that comes from a manifest. If None, the cluster's object has the selector."""


def controller_of(owner: OwnerReference | None) -> Controller | None:
    """Translate the result of `PodMeta.controller_for_default_spread`."""
    if owner is None:
        return None
    return Controller(owner.kind or "", owner.name or "", _compile_unless_empty(owner.selector))


def _compile_unless_empty(raw: Any) -> Selector | None:
    """Compile a LabelSelector, or return None if it is absent, empty or malformed."""
    selector = compile_selector(raw, path="", faults=Faults())  # errors are not reported
    if selector is None or not selector.requirements:
        return None
    return selector


def _declare_watch(struct: type[Selecting], group: str = "") -> Followed:
    """Declare the watch of a resource. `limitation` says what is lost if Berth may not list the resource."""
    return Followed(
        Api(struct.kind, group, plural=f"{struct.kind.lower()}s"),
        struct,
        Role.RELATED,
        limitation=f"the Pods of a {struct.kind} may not be spread by default",
    )


WORKLOADS: Final = (
    _declare_watch(ServiceResource),
    _declare_watch(ReplicationController),
    _declare_watch(ReplicaSet, "apps"),
    _declare_watch(StatefulSet, "apps"),
    Followed(
        Api(DaemonSet.kind, "apps", plural="daemonsets"),
        DaemonSet,
        Role.RELATED,
        limitation="the forecast of an upgrade cannot tell whether a DaemonSet has changed",
    ),
)
_SPREAD_CONTROLLERS: Final = frozenset(
    {("v1", ReplicationController.kind), ("apps/v1", ReplicaSet.kind), ("apps/v1", StatefulSet.kind)}
)
"""The API version and kind of the controllers whose Pods are spread by default."""
