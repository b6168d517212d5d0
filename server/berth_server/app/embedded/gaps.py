"""Turns the resources that are missing from a cluster snapshot into errors or warnings for a command.

A snapshot lacks a resource if the cluster does not serve it, the user may not list it, or its list failed. Without
Nodes, "where does this Pod fit?" has no answer, which is an error. Without ResourceQuotas, the answer is only
incomplete, which is a warning.

There is one exception. A user who may list only the Pods of one namespace can still ask why they wait, because gates,
claims, quotas and the scheduler's reports need no Nodes. That user gets a single warning in place of the error.

An `item_kind` is `Run` or `Pod`. A plain `kind` is that of any resource, such as `Node`.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Final, NamedTuple

from berth_server.framework.kinds import Kinds
from berth_server.kube.snapshot import Listed
from berth_server.objects.candidate import POD
from berth_server.objects.followed import Absence, Followed, Role
from berth_server.objects.foreign_podgroups import FOREIGN_KINDS
from berth_server.objects.group import POD_GROUP

_MEMBERS: Final = "members"
_CAUSES: Final = "causes"
_KINDS_BY_LIST_SUBJECT: Final = {"runs": "Run", "pods": POD, "groups": POD_GROUP}
"""The subjects that only list objects, and the one kind that each of them requires."""

_PURPOSES: Final = {
    "Run": "to see where Runs fit, Berth needs the Runs and the Runtime Pods of their namespace",
    "Pod": "to compute the free resources of Nodes, Berth needs all Nodes and the Pods of all namespaces",
}
"""By kind of item, the part of an error that says why Berth needs the missing resources."""
_EFFECTS: Final = {
    **dict.fromkeys(
        ("LimitRange", "ResourceQuota", "RuntimeClass", "PriorityClass"), "answers about manifests ignore them"
    ),
    "Namespace": "namespace selectors in affinity terms are not evaluated",
    "Node": "groups of Runs with a topology constraint find no domain",
    "CSINode": "the volumes of Pods are not evaluated",
    "PersistentVolume": "the volumes of Pods are not evaluated",
    "PersistentVolumeClaim": "the volumes of Pods are not evaluated",
    **dict.fromkeys(
        ("Service", "ReplicationController", "ReplicaSet", "StatefulSet"), "default topology spreading is incomplete"
    ),
    "StorageClass": "unbound claims are not evaluated",
    **dict.fromkeys(
        ("CSIDriver", "CSIStorageCapacity", "VolumeAttachment"), "the checks of CSI volumes are incomplete"
    ),
    **dict.fromkeys(("DeviceClass", "ResourceSlice", "DeviceTaintRule", "ResourceClaim"), "devices are not evaluated"),
    "ResourceClaimTemplate": "answers about manifests ignore claims from the cluster's templates",
    "PodDisruptionBudget": "drains and previews of preemption ignore budgets",
    "DaemonSet": "simulate --update cannot tell whether a DaemonSet has changed",
    "Job": "Jobs that are suspended or cannot create their Pods are not reported",
    "PersistentWorkspace": "Runs that use a workspace appear not to fit",
    "WorkflowRun": "steps appear tied to one Runtime Pod, and lack their Workflow's team and priority",
    "Pod": "the members of groups are not counted",
    "Run": "the members of groups are not counted",
    **dict.fromkeys(FOREIGN_KINDS, "the gangs that name them are not evaluated"),
    "PodGroup": "members of groups appear to wait for their group",
    "CompositePodGroup": "members of groups appear to wait for their group",
}
"""By kind, the end of a warning: how the answer suffers without that resource."""
_UNKNOWN_CAPACITY_WARNING: Final = (
    "you may not list {missing}, so this shows only gates, claims, quotas and what the scheduler reports."
    " With those rights, Berth would name the Node, taint or resource at fault, and what would help"
)
"""The warning for a user who may list the Pods of one namespace, but not the Nodes or all other Pods."""
_FIX_FOR_MISSING_RIGHT: Final = "ask for the right to list them, or call a Berth server with --server"
"""The end of an error about a missing right."""


class GapError(Exception):
    """The snapshot cannot answer the question. The message names what is missing and why it is needed."""


class _Topic(NamedTuple):
    """A kind that a command names, to list its objects or else to place them."""

    kind: str
    is_list: bool


class _CommandSubjects:
    """What a command asks about, parsed from its subjects.

    - `Run` or `Pod`: where objects of that kind can be placed.
    - `runs`, `pods` or `groups`: a list of those objects.
    - `members`, or no subject at all: the placement of both Runs and Pods, as far as the cluster serves them.
    - `causes`, beside any of these: why things wait.
    """

    def __init__(self, subjects: Collection[str]) -> None:
        self.asks_why = _CAUSES in subjects
        other_subjects = [subject for subject in subjects if subject != _CAUSES]
        self._places_all_kinds = not other_subjects or _MEMBERS in other_subjects

        self.topics: list[_Topic] = []
        for subject in other_subjects:
            if subject in _KINDS_BY_LIST_SUBJECT:
                self.topics.append(_Topic(_KINDS_BY_LIST_SUBJECT[subject], is_list=True))
            elif subject != _MEMBERS:
                self.topics.append(_Topic(subject, is_list=False))

    def asks_only_for_lists(self) -> bool:
        return not self._places_all_kinds and all(topic.is_list for topic in self.topics)

    def asks_to_place(self, item_kind: str) -> bool:
        return self._places_all_kinds or _Topic(item_kind, is_list=False) in self.topics


class Gaps:
    """Compares the resources in a snapshot with those that a command needs."""

    def __init__(
        self,
        kinds: Kinds,
        outcome_by_kind: Mapping[str, Listed],
        subjects: Collection[str],
        relevant_kinds: Collection[str] | None,
    ) -> None:
        """`relevant_kinds` are those to warn about; None means all.

        In the outcome of a list, `absent` is the reason why the kind could not be listed, and `failure` describes a
        failed request. `namespace` is set if the user may list the kind only there.
        """
        self._kinds = kinds
        self._item_kinds = [item_kind.name for item_kind in kinds]
        self._resource_by_kind = kinds.followed
        self._outcome_by_kind = outcome_by_kind
        self._relevant_kinds = outcome_by_kind.keys() if relevant_kinds is None else relevant_kinds
        self._subjects = _CommandSubjects(subjects)

        explains_pods = self._subjects.asks_why and outcome_by_kind[POD].absent is None
        self.explains_without_capacity = explains_pods and bool(self._missing_essentials(POD))
        """Whether Pods are explained without knowing what is free on the Nodes.

        That is the case for a user who may list the Pods of one namespace, but not the Nodes or all other Pods.
        """

    def warnings(self) -> list[str]:
        """Return a warning for each way in which the answer is incomplete. Raises GapError if it would be useless."""
        for topic in self._subjects.topics:
            error = self._error_for_listing(topic.kind) if topic.is_list else self._error_for_placing(topic.kind)
            if error:
                raise GapError(error)

        if self._subjects.asks_only_for_lists():
            return self._warnings_for_lists()
        return self._warnings_for_placement()

    def warnings_without_placement(self) -> list[str]:
        """Return the warnings for an answer in which nothing has to be placed."""
        all_resources = list(self._resource_by_kind.values())
        return list(self._warn_of_incomplete(all_resources, common_effect="the answer leaves out their state"))

    # --- Errors. Each method returns why the snapshot cannot answer, or None if it can. ---

    def _error_for_listing(self, kind: str) -> str | None:
        outcome = self._outcome_by_kind[kind]
        if outcome.absent is Absence.NOT_SERVED:
            # Pods can declare groups without the API of PodGroups.
            return None if kind == POD_GROUP else self._describe_unserved(kind)
        if outcome.failure:
            return outcome.failure
        if outcome.absent:
            return f"you may not list {self._resource_name(kind)}: {_FIX_FOR_MISSING_RIGHT}"
        return None

    def _error_for_placing(self, item_kind: str) -> str | None:
        outcome = self._outcome_by_kind[item_kind]
        if outcome.absent is Absence.NOT_SERVED:
            hint = "; for a Pod, write pod/NAME" if item_kind == "Run" else ""
            return self._describe_unserved(item_kind) + hint
        if outcome.failure:
            return outcome.failure
        if item_kind == POD and self.explains_without_capacity:  # such a user gets a warning instead
            return None
        missing = self._missing_essentials(item_kind)
        if missing:
            return f"you may not list {' or '.join(missing)}: {_PURPOSES[item_kind]}; {_FIX_FOR_MISSING_RIGHT}"
        return None

    def _describe_unserved(self, kind: str) -> str:
        return f"this cluster has no {kind}s: it does not serve {self._resource_name(kind)}"

    def _missing_essentials(self, item_kind: str) -> list[str]:
        """Return the resources without which the items of a kind cannot be placed, and that are not fully listed."""
        missing = []
        for followed in self._resources_for_placing(item_kind):
            outcome = self._outcome_by_kind[followed.kind]
            if followed.role in (Role.ITEM, Role.CANDIDATE) and outcome.absent:
                missing.append(followed.api.resource)
            elif item_kind == POD and followed.kind == POD and outcome.namespace:
                # The Pods of one namespace do not show how full a Node is.
                missing.append(f"{followed.api.resource} outside namespace {outcome.namespace}")
        return missing

    # --- Warnings ---

    def _warnings_for_lists(self) -> list[str]:
        """Return the warnings for a command that only lists objects. A list of groups also counts their members."""
        kinds = [topic.kind for topic in self._subjects.topics]
        resources = [self._resource_by_kind[kind] for kind in kinds]
        if POD_GROUP in kinds:
            resources += self._group_resources()
            resources += [self._resource_by_kind[item_kind] for item_kind in self._item_kinds]
        return list(self._warn_of_incomplete(resources))

    def _warnings_for_placement(self) -> list[str]:
        """Return the warnings for a question about where items fit. Raises GapError if no kind can be placed."""
        asked_kinds = self._asked_item_kinds()
        placeable_kinds, warnings = self._placeable_kinds_and_warnings(asked_kinds)

        if self.explains_without_capacity and POD in asked_kinds:
            # Such a user lacks nearly every right outside the namespace, and one line says what that means.
            missing = " or ".join(self._missing_essentials(POD))
            return [_UNKNOWN_CAPACITY_WARNING.format(missing=missing), *warnings]

        resources: list[Followed] = []
        for item_kind in placeable_kinds:
            resources += self._resources_for_placing(item_kind)
        resources += self._group_resources()
        return [*warnings, *self._warn_of_incomplete(resources), *self._warn_of_single_namespace(resources)]

    def _asked_item_kinds(self) -> list[str]:
        """Return those of `Run` and `Pod` that the command asks about, and that the cluster serves."""
        served = [kind for kind in self._item_kinds if self._outcome_by_kind[kind].absent is not Absence.NOT_SERVED]
        return [item_kind for item_kind in served if self._subjects.asks_to_place(item_kind)]

    def _placeable_kinds_and_warnings(self, asked_kinds: list[str]) -> tuple[list[str], list[str]]:
        """Return the relevant item kinds that can be placed, and a warning for each that cannot. Raises GapError.

        A kind that the command names has passed the check in `warnings`. So an error is found here only for a command
        about both Runs and Pods, such as `berth top`, which is of use as long as one of the two can be placed.
        """
        placeable_kinds = []
        warnings = []
        for item_kind in asked_kinds:
            if item_kind not in self._relevant_kinds:
                continue
            error = self._error_for_placing(item_kind)
            if error:
                warnings.append(f"what is shown of {item_kind}s may be wrong: {error}")
            else:
                placeable_kinds.append(item_kind)

        if not placeable_kinds:  # of the two errors, report that of Pods, which every cluster has
            raise GapError(self._error_for_placing(POD) or "")
        return placeable_kinds, warnings

    def _warn_of_incomplete(self, resources: list[Followed], common_effect: str = "") -> Iterator[str]:
        """Yield a warning for each resource that was not read in full. `common_effect` replaces those of _EFFECTS."""
        kinds = [resource.kind for resource in resources if resource.kind in self._relevant_kinds]
        effect_by_kind = {kind: common_effect or _EFFECTS.get(kind, "they count as absent") for kind in kinds}
        for kind, effect in effect_by_kind.items():
            yield from self._warn_of_other_version(kind)
            yield from self._warn_of_unreadable(kind, effect)
        yield from self._warn_of_forbidden(effect_by_kind)

    def _warn_of_other_version(self, kind: str) -> Iterator[str]:
        """This happens only to the resources of devices, and always names their own effect."""
        if self._outcome_by_kind[kind].absent is Absence.OTHER_VERSION:
            name = self._resource_name(kind)
            yield f"the cluster serves {name} only in a version that Berth cannot read, so {_EFFECTS[kind]}"

    def _warn_of_unreadable(self, kind: str, effect: str) -> Iterator[str]:
        outcome = self._outcome_by_kind[kind]
        name = self._resource_name(kind)
        if outcome.failure:
            yield f"{outcome.failure}, so {effect}"
        if outcome.undecodable:
            yield f"{outcome.undecodable} of the {name} cannot be decoded, so only what they hold is counted"

    def _warn_of_forbidden(self, effect_by_kind: Mapping[str, str]) -> Iterator[str]:
        """Forbidden resources with the same effect share one warning."""
        names_by_effect: dict[str, list[str]] = {}
        for kind, effect in effect_by_kind.items():
            if self._outcome_by_kind[kind].absent is Absence.FORBIDDEN:
                names_by_effect.setdefault(effect, []).append(self._resource_name(kind))

        for effect, names in names_by_effect.items():
            yield f"you may not list {' or '.join(names)}, so {effect}"

    def _warn_of_single_namespace(self, resources: list[Followed]) -> Iterator[str]:
        """Yield a warning about the resources that the user may list only in one namespace."""
        namespaces_by_name = {}
        for resource in resources:
            if resource.kind in self._relevant_kinds and self._outcome_by_kind[resource.kind].namespace:
                namespaces_by_name[resource.api.resource] = self._outcome_by_kind[resource.kind].namespace

        names = ", ".join(namespaces_by_name)
        for namespace in set(namespaces_by_name.values()):
            yield f"you may list {names} only in namespace {namespace}, so other namespaces appear empty"

    def _resources_for_placing(self, item_kind: str) -> list[Followed]:
        return list(self._kinds[item_kind].decoding.follows)

    def _group_resources(self) -> list[Followed]:
        """Return the resources of groups: those of Kubernetes, and the PodGroups of other projects, such as Volcano."""
        return [
            followed
            for followed in self._resource_by_kind.values()
            if followed.role is Role.GROUP or followed.kind in FOREIGN_KINDS
        ]

    def _resource_name(self, kind: str) -> str:
        return self._resource_by_kind[kind].api.resource
