"""Turns the resources that are missing from a cluster snapshot into errors or warnings for a command.

A snapshot lacks a resource if the cluster does not serve it, the user may not list it, or its list failed. Without
Nodes, "where does this Pod fit?" has no answer, which is an error. Without ResourceQuotas, the answer is only
incomplete, which is a warning.

A "subject" is what the command asks about:

- `Run` or `Pod`: where objects of that kind can be placed.
- `runs`, `pods` or `groups`: a list of those objects.
- `members`, or no subject at all: the placement of both Runs and Pods, as far as the cluster serves them.
- `causes`, beside any of these: why things wait. For that, the Pods of one namespace are enough.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Final

from berth_server.framework.kinds import Kinds
from berth_server.kube.lister import Listed
from berth_server.objects.declarations import FOREIGN_KINDS
from berth_server.objects.followed import Absence, Followed, Role
from berth_server.objects.group import POD_GROUP

_POD: Final = "Pod"
_MEMBERS: Final = "members"
_CAUSES: Final = "causes"
_LISTS: Final = {"runs": "Run", "pods": _POD, "groups": POD_GROUP}
"""The subjects that only list objects, and the one kind that each of them requires."""
_PURPOSES: Final = {
    "Run": "to see where Runs fit, Berth needs the Runs and the Runtime Pods of their namespace",
    _POD: "to compute the free resources of Nodes, Berth needs all Nodes and the Pods of all namespaces",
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
    "Pod": "the members of groups are not counted",
    "Run": "the members of groups are not counted",
    **dict.fromkeys(FOREIGN_KINDS, "the gangs that name them are not evaluated"),
    "PodGroup": "members of groups appear to wait for their group",
    "CompositePodGroup": "members of groups appear to wait for their group",
}
"""By kind, the end of a warning: how the answer suffers without that resource."""
_BLIND_WARNING: Final = (
    "you may not list {missing}, so this shows only gates, claims, quotas and what the scheduler reports."
    " With those rights, Berth would name the Node, taint or resource at fault, and what would help"
)
_FIX: Final = "ask for the right to list them, or call a Berth server with --server"
"""The end of an error about a missing right."""


class GapError(Exception):
    """The snapshot cannot answer the question. The message names what is missing and why it is needed."""


class Gaps:
    """Compares the resources in a snapshot with those that a command needs."""

    def __init__(
        self, kinds: Kinds, listed: Mapping[str, Listed], subjects: Collection[str], affecting: Collection[str] | None
    ) -> None:
        """`listed` has the result of each list, by kind. `affecting` are the kinds to warn about; None means all."""
        self._affecting = listed.keys() if affecting is None else affecting
        self._kinds = kinds
        self._listed = listed
        self._subjects = [subject for subject in subjects if subject != _CAUSES]
        self.is_blind = _CAUSES in subjects and listed[_POD].absent is None and bool(self._missing(_POD))
        """Whether Pods are explained without knowing what is free on the Nodes.

        That is the case for a user who may list the Pods of one namespace, but not the Nodes or all other Pods.
        """

    def warnings(self) -> list[str]:
        """Return a warning for each way in which the answer is incomplete. Raises GapError if it would be useless."""
        subjects = self._subjects
        for subject in subjects:
            if subject != _MEMBERS and (problem := self._problem(subject)):
                raise GapError(problem)
        if subjects and all(subject in _LISTS for subject in subjects):
            return self._warnings_of_lists()
        return self._warnings_of_placement()

    def _warnings_of_lists(self) -> list[str]:
        """Return the warnings for a command that only lists objects. A list of groups also counts their members."""
        followed = [self._kinds.followed[_LISTS[subject]] for subject in self._subjects]
        if "groups" in self._subjects:
            followed += [*self._group_resources(), *(self._kinds.followed[kind.name] for kind in self._kinds)]
        return list(self._incomplete(followed))

    def _warnings_of_placement(self) -> list[str]:
        """Return the warnings for a question about where items fit. Raises GapError if no kind can be placed."""
        subjects = self._subjects
        served = [kind.name for kind in self._kinds if self._listed[kind.name].absent is not Absence.NOT_SERVED]
        asked = served if not subjects or _MEMBERS in subjects else [name for name in served if name in subjects]
        # For each kind of item, why it cannot be placed, or "" if it can.
        problems = {name: self._problem(name) for name in asked if name in self._affecting}
        if all(problems.values()):
            raise GapError(self._problem(_POD))
        readable = [name for name, problem in problems.items() if not problem]
        # `decoding.follows` has all resources that the placement of a kind reads.
        usable = [followed for name in readable for followed in self._kinds[name].decoding.follows]
        wrong = [f"what is shown of {name}s may be wrong: {problem}" for name, problem in problems.items() if problem]
        # `is_blind`: the user may list Pods, but cannot see what is free on the Nodes.
        if self.is_blind and _POD in asked:
            # Such a user lacks nearly every right outside the namespace, and one line says what that means.
            return [_BLIND_WARNING.format(missing=" or ".join(self._missing(_POD))), *wrong]
        usable += self._group_resources()
        return [*wrong, *self._incomplete(usable), *self._confined(usable)]

    def without_placement(self) -> list[str]:
        """Return the warnings for an answer in which nothing has to be placed."""
        return list(self._incomplete(list(self._kinds.followed.values()), "the answer leaves out their state"))

    def _problem(self, subject: str) -> str:
        """Return why the snapshot cannot answer a question about the subject, or an empty string if it can."""
        kind = _LISTS.get(subject, subject)
        resource = self._resource(kind)
        if self._listed[kind].absent is Absence.NOT_SERVED:
            if subject == "groups":
                return ""  # Pods can declare groups without that API
            hint = "; for a Pod, write pod/NAME" if subject == "Run" else ""
            return f"this cluster has no {kind}s: it does not serve {resource}{hint}"
        if failure := self._listed[kind].failure:
            return failure
        if subject in _LISTS:
            return f"you may not list {resource}: {_FIX}" if self._listed[kind].absent else ""
        # A user who cannot see what is free on the Nodes gets a warning instead of this error.
        missing = () if kind == _POD and self.is_blind else self._missing(kind)
        return f"you may not list {' or '.join(missing)}: {_PURPOSES[kind]}; {_FIX}" if missing else ""

    def _missing(self, kind: str) -> list[str]:
        """Return the resources without which the items of a kind cannot be placed, and that are not fully listed."""
        missing = []
        for followed in self._kinds[kind].decoding.follows:
            listed = self._listed[followed.kind]
            if followed.role in (Role.ITEM, Role.CANDIDATE) and listed.absent:
                missing.append(followed.api.resource)
            # The Pods of one namespace do not show how full a Node is.
            elif kind == followed.kind == _POD and listed.namespace:
                missing.append(f"{followed.api.resource} outside namespace {listed.namespace}")
        return missing

    def _incomplete(self, followed: list[Followed], same_effect: str = "") -> Iterator[str]:
        """Yield a warning for each of these resources that was not read in full.

        Forbidden resources with the same effect share one warning. `same_effect` replaces the texts of _EFFECTS.
        """
        forbidden: dict[str, list[str]] = {}
        for kind in dict.fromkeys(resource.kind for resource in followed if resource.kind in self._affecting):
            listed = self._listed[kind]
            resource = self._resource(kind)
            effect = same_effect or _EFFECTS.get(kind, "they count as absent")
            if listed.absent is Absence.FORBIDDEN:
                forbidden.setdefault(effect, []).append(resource)
            if listed.absent is Absence.OTHER_VERSION:
                yield f"the cluster serves {resource} only in a version that Berth cannot read, so {_EFFECTS[kind]}"
            if listed.failure:
                yield f"{listed.failure}, so {effect}"
            if listed.undecodable:
                yield f"{listed.undecodable} of the {resource} cannot be decoded, so only what they hold is counted"
        for effect, resources in forbidden.items():
            yield f"you may not list {' or '.join(resources)}, so {effect}"

    def _confined(self, followed: list[Followed]) -> Iterator[str]:
        """Yield a warning about the resources that the user may list only in one namespace."""
        confined = {
            resource.api.resource: where
            for resource in followed
            if resource.kind in self._affecting and (where := self._listed[resource.kind].namespace)
        }
        for namespace in set(confined.values()):
            yield f"you may list {', '.join(confined)} only in namespace {namespace}, so other namespaces appear empty"

    def _group_resources(self) -> list[Followed]:
        """Return the resources of groups: those of Kubernetes, and the PodGroups of other projects, such as Volcano."""
        return [
            followed
            for followed in self._kinds.followed.values()
            if followed.role is Role.GROUP or followed.kind in FOREIGN_KINDS
        ]

    def _resource(self, kind: str) -> str:
        return self._kinds.followed[kind].api.resource
