"""Turns the resources that are missing from a cluster snapshot into errors or warnings for a command.

A snapshot lacks a resource if the cluster does not serve it, the user may not list it, or its list failed. Without
Nodes, "where does this Pod fit?" has no answer, which is an error. Without ResourceQuotas, the answer is only
incomplete, which is a warning.

There is one exception. A user who may list only the Pods of one namespace can still ask why they wait, because gates,
claims, quotas and the scheduler's reports need no Nodes. That user gets a single warning in place of the error.

A "subject" is what the command asks about:

- `Run` or `Pod`: where objects of that kind can be placed.
- `runs`, `pods` or `groups`: a list of those objects.
- `members`, or no subject at all: the placement of both Runs and Pods, as far as the cluster serves them.
- `causes`, beside any of these: why things wait. The exception above applies only to this subject.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Final

from berth_server.app.embedded.gap_messages import EFFECTS, FIX_FOR_MISSING_RIGHT, PURPOSES, UNKNOWN_CAPACITY_WARNING
from berth_server.framework.kinds import Kinds
from berth_server.kube.lister import Listed
from berth_server.objects.followed import Absence, Followed, Role
from berth_server.objects.foreign_podgroups import FOREIGN_KINDS
from berth_server.objects.group import POD_GROUP

_POD: Final = "Pod"
_MEMBERS: Final = "members"
_CAUSES: Final = "causes"
_KINDS_BY_LIST_SUBJECT: Final = {"runs": "Run", "pods": _POD, "groups": POD_GROUP}
"""The subjects that only list objects, and the one kind that each of them requires."""


class GapError(Exception):
    """The snapshot cannot answer the question. The message names what is missing and why it is needed."""


class Gaps:
    """Compares the resources in a snapshot with those that a command needs."""

    def __init__(
        self,
        kinds: Kinds,
        listed: Mapping[str, Listed],
        subjects: Collection[str],
        relevant_kinds: Collection[str] | None,
    ) -> None:
        """`listed` has the result of each list, by kind. `relevant_kinds` are those to warn about; None means all.

        In a result, `absent` is the reason why the kind could not be listed, and `failure` describes a failed request.
        `namespace` is set if the user may list the kind only there.
        """
        self._kinds = kinds
        self._outcome_by_kind = listed
        self._relevant_kinds = listed.keys() if relevant_kinds is None else relevant_kinds
        self._subjects = [subject for subject in subjects if subject != _CAUSES]

        explains_pods = _CAUSES in subjects and listed[_POD].absent is None
        self.explains_without_capacity = explains_pods and bool(self._missing_essentials(_POD))
        """Whether Pods are explained without knowing what is free on the Nodes.

        That is the case for a user who may list the Pods of one namespace, but not the Nodes or all other Pods.
        """

    def warnings(self) -> list[str]:
        """Return a warning for each way in which the answer is incomplete. Raises GapError if it would be useless."""
        for subject in self._subjects:
            error = self._error_for(subject)
            if error:
                raise GapError(error)

        if self._subjects and all(subject in _KINDS_BY_LIST_SUBJECT for subject in self._subjects):
            return self._warnings_for_lists()
        return self._warnings_for_placement()

    def warnings_without_placement(self) -> list[str]:
        """Return the warnings for an answer in which nothing has to be placed."""
        all_resources = list(self._kinds.followed.values())
        return list(self._warn_of_incomplete(all_resources, common_effect="the answer leaves out their state"))

    # --- Errors. Each method returns why the snapshot cannot answer, or None if it can. ---

    def _error_for(self, subject: str) -> str | None:
        if subject == _MEMBERS:  # either Runs or Pods are enough, which `_warnings_for_placement` checks
            return None
        if subject in _KINDS_BY_LIST_SUBJECT:
            return self._error_for_listing(_KINDS_BY_LIST_SUBJECT[subject])
        return self._error_for_placing(subject)

    def _error_for_listing(self, kind: str) -> str | None:
        listed = self._outcome_by_kind[kind]
        if listed.absent is Absence.NOT_SERVED:
            # Pods can declare groups without the API of PodGroups.
            return None if kind == POD_GROUP else self._describe_unserved(kind)
        if listed.failure:
            return listed.failure
        if listed.absent:
            return f"you may not list {self._resource_name(kind)}: {FIX_FOR_MISSING_RIGHT}"
        return None

    def _error_for_placing(self, kind: str) -> str | None:
        listed = self._outcome_by_kind[kind]
        if listed.absent is Absence.NOT_SERVED:
            hint = "; for a Pod, write pod/NAME" if kind == "Run" else ""
            return self._describe_unserved(kind) + hint
        if listed.failure:
            return listed.failure
        if kind == _POD and self.explains_without_capacity:  # such a user gets a warning instead
            return None
        missing = self._missing_essentials(kind)
        if missing:
            return f"you may not list {' or '.join(missing)}: {PURPOSES[kind]}; {FIX_FOR_MISSING_RIGHT}"
        return None

    def _describe_unserved(self, kind: str) -> str:
        return f"this cluster has no {kind}s: it does not serve {self._resource_name(kind)}"

    def _missing_essentials(self, item_kind: str) -> list[str]:
        """Return the resources without which the items of a kind cannot be placed, and that are not fully listed."""
        missing = []
        for followed in self._resources_for_placing(item_kind):
            listed = self._outcome_by_kind[followed.kind]
            if followed.role in (Role.ITEM, Role.CANDIDATE) and listed.absent:
                missing.append(followed.api.resource)
            elif item_kind == _POD and followed.kind == _POD and listed.namespace:
                # The Pods of one namespace do not show how full a Node is.
                missing.append(f"{followed.api.resource} outside namespace {listed.namespace}")
        return missing

    # --- Warnings ---

    def _warnings_for_lists(self) -> list[str]:
        """Return the warnings for a command that only lists objects. A list of groups also counts their members."""
        resources = [self._kinds.followed[_KINDS_BY_LIST_SUBJECT[subject]] for subject in self._subjects]
        if "groups" in self._subjects:
            resources += self._group_resources()
            resources += [self._kinds.followed[item_kind.name] for item_kind in self._kinds]
        return list(self._warn_of_incomplete(resources))

    def _warnings_for_placement(self) -> list[str]:
        """Return the warnings for a question about where items fit. Raises GapError if no kind can be placed."""
        asked_kinds = self._asked_item_kinds()
        placeable_kinds = []
        warnings = []
        for kind in asked_kinds:
            if kind not in self._relevant_kinds:
                continue
            error = self._error_for_placing(kind)
            if error:
                warnings.append(f"what is shown of {kind}s may be wrong: {error}")
            else:
                placeable_kinds.append(kind)
        if not placeable_kinds:
            raise GapError(self._error_for_placing(_POD) or "")

        if self.explains_without_capacity and _POD in asked_kinds:
            # Such a user lacks nearly every right outside the namespace, and one line says what that means.
            missing = " or ".join(self._missing_essentials(_POD))
            return [UNKNOWN_CAPACITY_WARNING.format(missing=missing), *warnings]

        resources: list[Followed] = []
        for kind in placeable_kinds:
            resources += self._resources_for_placing(kind)
        resources += self._group_resources()
        return [*warnings, *self._warn_of_incomplete(resources), *self._warn_of_single_namespace(resources)]

    def _asked_item_kinds(self) -> list[str]:
        """Return those of `Run` and `Pod` that the command asks about, and that the cluster serves."""
        served = [
            kind.name for kind in self._kinds if self._outcome_by_kind[kind.name].absent is not Absence.NOT_SERVED
        ]
        if not self._subjects or _MEMBERS in self._subjects:
            return served
        return [kind for kind in served if kind in self._subjects]

    def _warn_of_incomplete(self, resources: list[Followed], common_effect: str = "") -> Iterator[str]:
        """Yield a warning for each resource that was not read in full. `common_effect` replaces those of EFFECTS."""
        kinds = [resource.kind for resource in resources if resource.kind in self._relevant_kinds]
        forbidden_by_effect: dict[str, list[str]] = {}
        for kind in dict.fromkeys(kinds):
            effect = common_effect or EFFECTS.get(kind, "they count as absent")
            if self._outcome_by_kind[kind].absent is Absence.FORBIDDEN:
                forbidden_by_effect.setdefault(effect, []).append(self._resource_name(kind))
            yield from self._warn_of_unreadable(kind, effect)

        # Forbidden resources with the same effect share one warning.
        for effect, names in forbidden_by_effect.items():
            yield f"you may not list {' or '.join(names)}, so {effect}"

    def _warn_of_unreadable(self, kind: str, effect: str) -> Iterator[str]:
        listed = self._outcome_by_kind[kind]
        name = self._resource_name(kind)
        if listed.absent is Absence.OTHER_VERSION:
            yield f"the cluster serves {name} only in a version that Berth cannot read, so {EFFECTS[kind]}"
        if listed.failure:
            yield f"{listed.failure}, so {effect}"
        if listed.undecodable:
            yield f"{listed.undecodable} of the {name} cannot be decoded, so only what they hold is counted"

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
            for followed in self._kinds.followed.values()
            if followed.role is Role.GROUP or followed.kind in FOREIGN_KINDS
        ]

    def _resource_name(self, kind: str) -> str:
        return self._kinds.followed[kind].api.resource
