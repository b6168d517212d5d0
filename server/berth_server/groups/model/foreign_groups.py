"""Looks up the PodGroups of other projects (Volcano and coscheduling) that the Pods of a declared gang name.

Such a PodGroup is stored among the related objects, as a Declaration of the gang's minimum and other settings. If Berth
cannot list a resource, the related objects have a marker for it: FORBIDDEN, or NOT_SERVED if the cluster lacks the CRD.
"""

from collections.abc import Collection, Mapping

from berth.manifests.gangs import LABEL
from berth_server.groups.model.gang_execution import Membership
from berth_server.objects.declarations import USE_THE_LABEL, Declaration
from berth_server.objects.foreign_podgroups import FOREIGN_GROUPS
from berth_server.objects.related import FORBIDDEN, NOT_SERVED, Related, RelatedKey
from berth_server.objects.resources import BasePod

RelatedObjects = Mapping[RelatedKey, Related]


def sources_of(members: Collection[Membership]) -> list[str]:
    """Return the sources by which the members declare the gang. More than one is an error."""
    sources = set()
    for member in members:
        declaration = member.declaration
        # A member that has Berth's label but no minimum adds no source, so it can join a group of any source.
        if declaration.source != LABEL or declaration.minimum or declaration.wants_all:
            sources.add(declaration.source)
    return sorted(sources)


def stored_minimum(related: RelatedObjects, namespace: str, gang: str, members: Collection[Membership]) -> int:
    """Return the minimum of the PodGroup that the members name, or 0."""
    minimums = [pod_group_settings(related, source, namespace, gang).minimum for source in sources_of(members)]
    return max(minimums, default=0)


def stored_key(related: RelatedObjects, namespace: str, gang: str, members: Collection[Membership]) -> str:
    """Return the topology key of the PodGroup that the members name, or ""."""
    keys = [pod_group_settings(related, source, namespace, gang).key for source in sources_of(members)]
    return max(keys, default="")


def pod_group_settings(related: RelatedObjects, source: str, namespace: str, name: str) -> Declaration:
    """Return the settings of the gang's PodGroup: empty if it has none, or a refusal if Berth cannot read PodGroups."""
    pod_groups = FOREIGN_GROUPS.get(source)
    if pod_groups is None:
        return Declaration()  # the source is Berth's label
    resource = pod_groups.api.resource
    if is_listing_failing(related, source):
        return Declaration(refusal=f"Berth cannot list {resource}: check the API server")

    stored = stored_group(related, source, namespace, name)
    if stored is not None:
        declaration: Declaration = stored.value
        return declaration
    if is_unreadable(related, source):
        return Declaration(refusal=f"Berth may not list {resource}: add list and watch to its ClusterRole")
    if (BasePod.kind, NOT_SERVED, "", pod_groups.kind) in related:
        return Declaration(refusal=f"the cluster has no {resource}: install that CRD, or {USE_THE_LABEL}")
    return Declaration()


def stored_group(related: RelatedObjects, source: str, namespace: str, name: str) -> Related | None:
    """Return another project's PodGroup, whose value is a Declaration, or None if Berth has none of that name."""
    pod_groups = FOREIGN_GROUPS.get(source)
    if pod_groups is None:
        return None
    return related.get((BasePod.kind, pod_groups.kind, namespace, name))


def is_unreadable(related: RelatedObjects, source: str) -> bool:
    """Return True if Berth cannot or may not list the PodGroups of this source, so that one may exist unseen."""
    return _forbidden_marker(related, source) is not None


def is_listing_failing(related: RelatedObjects, source: str) -> bool:
    """Return True if listing this source's PodGroups fails, so that the settings of their gangs are unknown for now."""
    marker = _forbidden_marker(related, source)
    return marker is not None and bool(marker.value)  # the value is true for a failure, and false for a denial


def _forbidden_marker(related: RelatedObjects, source: str) -> Related | None:
    pod_groups = FOREIGN_GROUPS.get(source)
    if pod_groups is None:
        return None
    return related.get((BasePod.kind, FORBIDDEN, "", pod_groups.kind))
