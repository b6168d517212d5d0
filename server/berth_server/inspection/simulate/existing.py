"""Finds the Pods that the workloads of a simulation already have in the cluster. `runner` is the only caller.

Say that a step places Deployment `web`, and `web` runs with 3 Pods. What happens to those depends on the request:

- Without `update`, they stay, and the result reports that the new Pods were placed beside 3 existing ones.
- With `update`, `forecast/` plays the rollout, if Berth has a model of the controller (`has_rollout`).
- With `update` and no model, as for a gang or a custom resource, the old Pods are all removed before the step is
  placed. The result has a caveat about that.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import msgspec

from berth_server.api.requests import HypotheticalItem, InlineGroup, check_created
from berth_server.api.simulation import Step, StepResult
from berth_server.api.verdict import VerdictCode
from berth_server.inspection.controllers.census import OwnerKey
from berth_server.inspection.simulate.creator import Creator
from berth_server.inspection.simulate.forecast.templates import OLD_LIMITS, may_be_unchanged
from berth_server.inspection.simulate.limits import SimulationLimits
from berth_server.objects.candidate import POD
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item, Stage
from berth_server.objects.workload import direct_owner
from berth_server.placement.context.reader import Reader
from berth_server.state.fork import Fork

# Caveats. Each names what Berth did not evaluate.
_ALL_AT_ONCE: Final = "its rollout; Berth replaces all its Pods at once"
_UNREAD_DEPLOYMENTS: Final = "whether a Deployment runs its old Pods; Berth could not list all deployments.apps"
_Owner = tuple[str, str]
"""A namespace, and `Kind/name`."""


class _Workload(Mutable):
    """One object of the request, with its Pods in the cluster. A custom resource can have several steps."""

    manifests: list[tuple[HypotheticalItem, str]] = msgspec.field(default_factory=list)
    """The manifests of its Pods, each with its path in the request."""
    templates: list[Item] = msgspec.field(default_factory=list)
    """An item for each manifest."""
    existing: list[Item] = msgspec.field(default_factory=list)
    """Its items in the cluster that have not ended."""
    controllers: set[OwnerKey] = msgspec.field(default_factory=set)
    """The workload itself, and what controls its items, such as the StatefulSets of a custom resource."""

    @property
    def running(self) -> list[Item]:
        return [item for item in self.existing if item.uses_capacity and not item.terminating]

    def running_beside_tree(self) -> list[Item]:
        """Return the running items, without the members that the result of a tree rightly counts as its own.

        A member whose manifest now asks for something else says nothing about whether that manifest fits.
        """
        templates_by_group: dict[str | None, list[Item]] = {}
        for template in self.templates:
            templates_by_group.setdefault(template.group, []).append(template)

        def is_unchanged_member(item: Item) -> bool:
            templates = templates_by_group.get(item.group, []) if item.group else []
            return any(item.kind != POD or may_be_unchanged(item, template) for template in templates)

        return [item for item in self.running if not is_unchanged_member(item)]


class ExistingPods:
    """Serves one simulation. Raises PlacementError INVALID_FIELD.

    Two calls fill the tables that the other methods read:

    1. `register_workloads` notes the workloads of the request. From then on, `owns` can answer.
    2. `collect_pods` finds their Pods on the fork, and makes an item from each manifest to compare the Pods with.

    For repeated steps the first call is left out. Then there are no workloads, and no Pods are found.
    """

    def __init__(self, reader: Reader, fork: Fork, creator: Creator, limits: SimulationLimits) -> None:
        self._reader = reader
        self._fork = fork
        self._creator = creator
        self._limits = limits
        self._workloads: dict[str, _Workload] = {}
        """By the path of the workload's first step in the request."""
        self._by_owner: dict[_Owner, _Workload] = {}
        """By each owner that the workload's Pods may name."""

    async def register_workloads(self, steps: Sequence[Step]) -> None:
        """Note which workload each step comes from."""
        async for step in self._limits.pause.each(steps):
            for what, path in self._manifests(step):
                self._add_manifest(step, what, path)

    def _add_manifest(self, step: Step, what: HypotheticalItem, path: str) -> None:
        custom_resource = step.owner  # its `Kind/name`, if the step stands in for one
        owner = (what.namespace, custom_resource or what.source)
        if custom_resource and owner in self._by_owner:
            # The steps of a custom resource are one workload. Other steps stay apart, even two without a name.
            workload = self._by_owner[owner]
        else:
            workload = self._workloads.setdefault(step.field, _Workload())

        workload.manifests.append((what, path))
        workload.controllers.add(OwnerKey.of(what.namespace, (owner[1],)))
        self._by_owner.setdefault(owner, workload)
        for name in step.deployments:  # those that the custom resource's operator has created
            self._by_owner.setdefault((what.namespace, f"Deployment/{name}"), workload)

    def owns(self, item: Item) -> bool:
        """Whether the item belongs to one of the workloads."""
        return self._workload_of(item) is not None

    async def collect_pods(self, *, updates: bool) -> None:
        """Collect the items of each workload, as the fork has them now. `updates` is True for an update."""
        if not self._by_owner:
            return
        async for item in self._limits.pause.each(list(self._fork.items.values())):
            if item.stage is Stage.TERMINAL:
                continue
            if workload := self._workload_of(item):
                workload.existing.append(item)
                workload.controllers.add(OwnerKey.of_item(item))

        for workload in self._workloads.values():
            if updates or workload.existing:
                await self._create_templates(workload)

    async def _create_templates(self, workload: _Workload) -> None:
        async for what, path in self._limits.pause.each(workload.manifests):
            workload.templates.append(self._creator.create_without_claims(what, path))
            check_created(self._limits.created, path)

    def with_running_count(self, result: StepResult) -> StepResult:
        """For a step that is no update, add to the result how many Pods of its workload were running already."""
        workload = self._workloads.get(result.step.field)
        names_running_pod = result.last.code is VerdictCode.PLACED and not isinstance(result.step.what, InlineGroup)
        if workload is None or names_running_pod:
            return result
        return replace(result, existing=len(workload.running_beside_tree()))

    def has_rollout(self, step: Step) -> bool:
        """Whether Berth has a model of the step's controller: that of a built-in kind whose Pods have no group."""
        is_built_in = isinstance(step.what, HypotheticalItem) and step.update is not None and not step.owner
        if not is_built_in:
            return False
        template = self._workloads[step.field].templates[0]
        return not template.group

    async def remove_old_pods(self, step: Step) -> set[OwnerKey]:
        """Remove the items of an updated step without a rollout from the fork and the quotas. Return their owners."""
        workload = self._workloads.get(step.field)
        if workload is None:
            return set()
        async for item in self._limits.pause.each(workload.existing):
            self._creator.admission.release(item, workload.templates)
            self._fork.delete(item.uid)
        return workload.controllers

    def with_replaced_count(self, result: StepResult) -> StepResult:
        """After `remove_old_pods`, add to the step's result how many running Pods it has replaced, and the caveats."""
        workload = self._workloads.get(result.step.field)
        if result.step.may_lack_deployments and not result.fits:
            result = replace(result, caveats=[*result.caveats, _UNREAD_DEPLOYMENTS])
        if workload is None or not workload.running:
            return result
        caveats = [*result.caveats, _ALL_AT_ONCE]
        if self._creator.admission.is_in_doubt:  # an estimate of what the old Pods free has mattered for a quota
            caveats.append(OLD_LIMITS)
        return replace(result, existing=len(workload.running), caveats=caveats)

    def _manifests(self, step: Step) -> list[tuple[HypotheticalItem, str]]:
        """Return the manifests of a step's items, each with its path in the request."""
        if isinstance(step.what, InlineGroup):
            return [(given.what, given.field) for given in step.what.objects if given.what.kind in self._reader.kinds]
        if isinstance(step.what, HypotheticalItem):
            return [(step.what, step.manifest_field)]
        return []

    def _workload_of(self, item: Item) -> _Workload | None:
        possible_owners = [*item.owners, f"{item.kind}/{item.name}"]  # a bare Pod is a workload itself
        if owner_of_controller := self._owner_of_controller(item):
            possible_owners.append(owner_of_controller)
        for owner in possible_owners:
            if workload := self._by_owner.get((item.namespace, owner)):
                return workload
        return None

    def _owner_of_controller(self, item: Item) -> str | None:
        """Return the `Kind/name` that owns the item's controller, if any.

        A Pod names only its StatefulSet, while the request has the Prometheus resource that owns the StatefulSet.
        """
        if not item.owners:
            return None
        kind, _, name = direct_owner(item.owners).partition("/")
        controller = self._fork.related.get((item.kind, kind, item.namespace, name))
        if controller is None or controller.parent is None:
            return None
        return f"{controller.parent.kind}/{controller.parent.name}"
