"""Makes a Group of a gang that is declared outside the Workload API. Pure.

Such a group depends on its members: they give it its priority, and with Berth's label all else too. The rest of the
scheduler treats it as any PodGroup without a parent.
"""

import uuid
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from berth.manifests.gangs import DISRUPTION_MODE, LABEL, MIN_COUNT, TOPOLOGY_KEY
from berth_server.groups.model.succeeded import job_of
from berth_server.objects.declarations import FOREIGN_GROUPS, USE_THE_LABEL, Declaration
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item, Stage
from berth_server.objects.related import FORBIDDEN, NOT_SERVED, Related, RelatedKey
from berth_server.objects.resources import BasePod

_ANNOTATIONS: Final = {"minimum": MIN_COUNT, "key": TOPOLOGY_KEY, "disruption_mode": DISRUPTION_MODE}
"""The fields of a Declaration that members can set, with their annotations."""
_RelatedObjects = Mapping[RelatedKey, Related]


class Membership(NamedTuple):
    """All that a member contributes to its group. Most members of a gang have equal ones."""

    declaration: Declaration
    priority: int
    arrival: int
    is_live: bool
    """False once it has ended or is being deleted."""
    waits: bool
    controller: str


def membership_of(item: Item | None) -> Membership | None:
    """Return the Membership of a Pod that has joined a declared gang, otherwise None."""
    if item is None or item.declaration is None or not item.group:
        return None
    is_live = item.stage is not Stage.TERMINAL and not item.terminating
    waits = is_live and not item.assigned
    return Membership(item.declaration, item.priority, item.arrival, is_live, waits, job_of(item))


def uid_of(namespace: str, name: str) -> str:
    """Return the UID of a declared group. All replicas agree on it, also before the gang's PodGroup exists."""
    return str(uuid.uuid5(uuid.NAMESPACE_URL, f"{LABEL}/{namespace}/{name}"))


def stored_group(related: _RelatedObjects, source: str, namespace: str, name: str) -> Related | None:
    """Return the PodGroup of another project. Its value is a Declaration."""
    followed = FOREIGN_GROUPS.get(source)
    return None if followed is None else related.get((BasePod.kind, followed.kind, namespace, name))


def is_unavailable(related: _RelatedObjects, source: str) -> bool:
    """Whether the list of another project's PodGroups fails, so that the terms of their gangs are unknown for now."""
    followed = FOREIGN_GROUPS.get(source)
    marker = None if followed is None else related.get((BasePod.kind, FORBIDDEN, "", followed.kind))
    return marker is not None and bool(marker.value)


def declared_group(
    related: _RelatedObjects,
    namespace: str,
    name: str,
    members: Collection[Membership],
    given: Declaration | None = None,
) -> Group:
    """Return the group that these members declare. A PodGroup that is `given` replaces the stored one."""
    past_runs = _past_runs(members)
    # Members that have ended describe an earlier run, unless no others are left.
    members = [member for member in members if member.is_live] or list(members)
    sources = _sources(members) or [given.source if given and not members else LABEL]
    own = given if given and given.source == sources[0] else _pod_group(related, sources[0], namespace, name)
    terms = _newest_terms(members)
    minimum = max(own.minimum, terms.minimum)
    # A PodGroup that does not exist yet is no reason to split: some operators create it after the first Pod.
    is_awaited = not own.minimum and not own.refusal and sources[0] != LABEL
    is_awaited = is_awaited or (own is not given and is_unavailable(related, sources[0]))
    refusal = own.refusal or _refusal(members, sources) or (_lacking(sources[0]) if is_awaited or not minimum else "")
    waiting = [member for member in members if member.waits]
    if not waiting or (not is_awaited and all(member.declaration.accepts_split for member in waiting)):
        refusal = ""
    return Group(
        uid=uid_of(namespace, name),
        kind=POD_GROUP,
        namespace=namespace,
        name=name,
        version=0,
        minimum=minimum or 1,
        gang=minimum > 1,
        key=own.key or terms.key,
        # With the lowest priority, no member gains the right to evict by joining. Its own priority still protects it.
        priority=min((member.priority for member in members), default=0),
        has_priority=False,
        all_together=(own.disruption_mode or terms.disruption_mode) == "all",
        arrival=own.arrival or min((member.arrival for member in members), default=0),
        source=sources[0],
        refusal=refusal,
        past_runs=past_runs,
    )


def _past_runs(members: Collection[Membership]) -> frozenset[str]:
    """Return the controllers of earlier runs, if a new run is about to start.

    The Jobs of a CronJob share one label. If the succeeded Pods of the last Job counted, the first Pod of the next one
    would start alone.
    """
    live = [member for member in members if member.is_live]
    if not live or not all(member.waits for member in live):
        return frozenset()
    return frozenset({member.controller for member in members} - {member.controller for member in live})


def _sources(members: Collection[Membership]) -> list[str]:
    """Return the ways in which the members declare the gang. Berth's label alone joins a group of any source."""
    declarations = (member.declaration for member in members)
    return sorted({declared.source for declared in declarations if declared.source != LABEL or declared.minimum})


def _pod_group(related: _RelatedObjects, source: str, namespace: str, name: str) -> Declaration:
    """Return what the gang's PodGroup says. That is nothing if it has none."""
    if is_unavailable(related, source):
        return Declaration(refusal=f"Berth cannot list {FOREIGN_GROUPS[source].api.resource}: check the API server")
    if stored := stored_group(related, source, namespace, name):
        declaration: Declaration = stored.value
        return declaration
    if followed := FOREIGN_GROUPS.get(source):
        resource = followed.api.resource
        if (BasePod.kind, FORBIDDEN, "", followed.kind) in related:
            return Declaration(refusal=f"Berth may not list {resource}: add list and watch to its ClusterRole")
        if (BasePod.kind, NOT_SERVED, "", followed.kind) in related:
            return Declaration(refusal=f"the cluster has no {resource}: install that CRD, or {USE_THE_LABEL}")
    return Declaration()


def _newest_terms(members: Collection[Membership]) -> Declaration:
    """Take each annotation from the newest member that has it, so that a changed template applies to the gang."""
    terms = {}
    for field in _ANNOTATIONS:
        stated = [(member.arrival, value) for member in members if (value := getattr(member.declaration, field))]
        if stated:
            _, terms[field] = max(stated)
    return Declaration(**terms)


def _refusal(members: Collection[Membership], sources: list[str]) -> str:
    """Return why the members' declarations cannot be honoured. Those of placed members no longer hold up the rest."""
    if len(sources) > 1:
        return f"its members declare it through both {sources[0]} and {sources[1]}: give each gang its own name"
    waiting = {member.declaration for member in members if member.waits}
    if refusals := [declaration.refusal for declaration in waiting if declaration.refusal]:
        return min(refusals)
    for field, annotation in _ANNOTATIONS.items():
        if len({getattr(declaration, field) for declaration in waiting} - {0, ""}) > 1:
            return f"its waiting members differ in the annotation {annotation}: give them the same value"
    return ""


def _lacking(source: str) -> str:
    if source == LABEL:
        return f"it has no minimum: set the annotation {MIN_COUNT} on its Pods"
    return f"its Pods name a PodGroup of {source} that does not exist: create it"
