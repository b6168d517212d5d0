"""Finds the manifests that belong to one tree of groups, because the server must get a tree in a single step.

For example, two Jobs name the PodGroups `a` and `b`, whose parent is the CompositePodGroup `train`. All five manifests
are one step. A Deployment that names no group is a step of its own.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from berth.application.values import GROUPS, JSON, gang_of, has_berth_gang, template_path_of, text


class InputGroupKey(NamedTuple):
    """Identifies a PodGroup or a CompositePodGroup among the manifests."""

    kind: str
    namespace: str
    name: str


_Parents = dict[InputGroupKey, InputGroupKey | None]
"""The parent of each group in the input. A root has None."""


def group_into_steps(manifests: Sequence[JSON]) -> list[list[int]]:
    """Return the indexes of the manifests of each step. The steps are in the order of their first manifests."""
    parents: _Parents = {}
    for manifest in manifests:
        group = key_of_group(manifest)
        if group is not None:
            parents[group] = parent_group(manifest)

    steps: list[list[int]] = []
    step_by_root: dict[InputGroupKey, list[int]] = {}
    for index, manifest in enumerate(manifests):
        group = key_of_group(manifest) or parent_group(manifest) or _declared_gang(manifest, parents)
        if group is None:
            steps.append([index])
            continue
        root = _find_root(group, parents)
        if root not in step_by_root:
            step_by_root[root] = []
            steps.append(step_by_root[root])
        step_by_root[root].append(index)
    return steps


def key_of_group(manifest: JSON) -> InputGroupKey | None:
    """Return the key of a manifest that is itself a group, or None."""
    if manifest["kind"] not in GROUPS:
        return None
    return InputGroupKey(manifest["kind"], text(manifest, "metadata", "namespace"), text(manifest, "metadata", "name"))


def parent_group(manifest: JSON) -> InputGroupKey | None:
    """Return the group that a manifest belongs to, or None."""
    namespace = text(manifest, "metadata", "namespace")
    composite_name = text(manifest, "spec", "parentCompositePodGroupName")
    if composite_name:
        return InputGroupKey("CompositePodGroup", namespace, composite_name)

    if manifest["kind"] == "Run":
        name = text(manifest, "metadata", "annotations", "berth.dev/pod-group-name")
    else:
        name = text(manifest, *template_path_of(manifest), "spec", "schedulingGroup", "podGroupName")
    return InputGroupKey("PodGroup", namespace, name) if name else None


def _declared_gang(manifest: JSON, groups_in_input: Collection[InputGroupKey]) -> InputGroupKey | None:
    """Return the gang that a manifest names by a label or an annotation, if it is in the input or meant for Berth."""
    link = gang_of(manifest)
    if link is None:
        return None
    gang = InputGroupKey("PodGroup", text(manifest, "metadata", "namespace"), link.name)
    if gang in groups_in_input or has_berth_gang(manifest):
        return gang
    return None


def _find_root(group: InputGroupKey, parents: _Parents) -> InputGroupKey:
    """Return the root of a group's tree. If the parents form a cycle, the first group that repeats is the root."""
    visited = set()
    root = group
    while root not in visited:
        parent = parents.get(root)
        if parent is None:
            break
        visited.add(root)
        root = parent

    # Link each group on the way directly to the root, so that a long chain is walked only once.
    for descendant in visited:
        parents[descendant] = root
    return root
