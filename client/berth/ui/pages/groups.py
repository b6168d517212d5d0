"""The list of groups, and the page of one tree of groups."""

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from aiohttp import web

from berth import listing
from berth.cli.arguments import group_lookup
from berth.cli.failures import is_not_watched, skip_if_unavailable
from berth.cli.get import columns
from berth.cli.why.explanation import explain_subject
from berth.cli.wording import group_text
from berth.errors import InvalidArgumentError
from berth.ui.cluster_map import Inventory, Map, first_lacking_resource, map_of
from berth.ui.labels import node_labels
from berth.ui.outline import outline
from berth.ui.pages.cluster import read_inventory
from berth.ui.pages.page import Page, Query, first
from berth.ui.rendering import object_url
from berth.ui.source import Source
from berth.v1 import group_service_pb2 as pb
from berth.v1.inspection_service_pb2 import GROUP_STATE_PENDING, GROUP_STATE_UNSCHEDULABLE, GroupSummary
from berth.v1.preemption_pb2 import PreviewPreemptionResponse

_MAX_GROUPS: Final = 1000
# How many topology domains the page of a tree shows in its list, and on its map.
_MAX_LISTED_DOMAINS: Final = 12
_MAX_DRAWN_DOMAINS: Final = 4
_STYLE_BY_STATE: Final = {
    "Scheduled": "good",
    "Degraded": "warn",
    "PartiallyBound": "warn",
    "Unschedulable": "bad",
    "Invalid": "bad",
}


@dataclass(slots=True)
class Tree:
    """What the page of a tree shows.

    `preview` is the preview of a preemption, if one is relevant. `map` has the domains in which the group fits or
    comes closest to fitting. `notes` say what could not be read.
    """

    plan: pb.PlanGroupResponse
    preview: PreviewPreemptionResponse | None = None
    map: Map | None = None
    notes: list[str] = field(default_factory=list)
    lines: Sequence[str] = ()
    """The text of `berth why`."""
    summaries: dict[group_lookup.Named, GroupSummary] = field(default_factory=dict)

    def badge(self, named: group_lookup.Named, outcome: int, group: pb.GroupResult) -> tuple[str, str]:
        """Return a group's state as in the list of groups. For a group that waits, the dry run's outcome is newer."""
        if outcome == pb.GROUP_OUTCOME_SCHEDULED and group_text.reserved_members(group):
            return "Reserved", "idle"
        was_tried_later = outcome == pb.GROUP_OUTCOME_NOT_TRIED and group.domains  # in another domain of an ancestor
        fits_later = was_tried_later and any(each.outcome == pb.GROUP_OUTCOME_FITS for each in group.domains)
        # The message has kube-scheduler's words for a group that fits while its tree fails.
        if fits_later or group.message.startswith("ancestor "):
            return "Waits for its parent", "idle"
        if was_tried_later:
            outcome = pb.GROUP_OUTCOME_UNSCHEDULABLE
        summary = self.summaries.get(named)
        if summary is None or summary.state in (GROUP_STATE_PENDING, GROUP_STATE_UNSCHEDULABLE):
            return _badge_of_outcome(outcome)
        return _badge_of_state(summary)


async def show_all(source: Source, query: Query) -> Page:
    """Show the groups of a `namespace`."""

    async def read() -> list[GroupSummary] | None:
        try:
            return await first(listing.groups(source.client, namespace=query["namespace"]), _MAX_GROUPS)
        except InvalidArgumentError as error:
            if is_not_watched(error):
                return None  # the server does not watch groups, which the page tells apart from an empty list
            raise

    reading = await source.read(("groups", query["namespace"]), read)
    values = {"groups": reading.value, "most": _MAX_GROUPS, "badge": _badge_of_state, "now": await source.now()}
    return Page("groups.html", "Groups", values, reading)


async def show(source: Source, query: Query) -> Page:
    """Show the tree that contains the group that the path names. `lacking` leads on to the group that does not fit."""
    kind = "PodGroup" if query["kind"] == "podgroups" else "CompositePodGroup"
    name = query["name"]
    namespace = query["namespace"]
    kind_and_name = (kind, name)
    # The longer a read takes, the longer its result is reused. Fill the cache of labels first, so that their time does
    # not delay the next refresh of the tree.
    await node_labels(source)
    cache_key = ("group", namespace, kind_and_name)
    reading = await source.read(cache_key, lambda: _read_tree(source, namespace, kind_and_name))

    tree = reading.value
    if "lacking" in query:
        lacking = tree.plan.root.nearest_miss.pod_group or name
        raise web.HTTPSeeOther(object_url(kind, namespace, lacking, tab=query.get("tab", ""), scope=query.get("scope")))

    blocks = outline(tree.lines)
    values = {
        "tree": tree,
        "plan": tree.plan,
        "kind": kind,
        "blocks": [block for block in blocks if block.role != "preview"],  # the preview has a section of its own
        # The template calls these.
        "text": group_text,
        "nearest": _most_promising_domains,
        "outcome": _badge_of_outcome,
    }
    return Page("group.html", name, values, reading)


async def _read_tree(source: Source, namespace: str, kind_and_name: group_lookup.Named) -> Tree:
    session = source.session_in(namespace)
    plan = await group_lookup.plan_dry_run(source.client, session, kind_and_name, profile="")
    tree = Tree(plan)

    with skip_if_unavailable(tree.notes, "the states of the groups"):
        tree.summaries = await _read_summaries(source, namespace, kind_and_name, plan)

    # Even a tree that fits may wait, for a member's claim or for a rule of its own scheduler.
    explanation = await explain_subject(source.client, session, kind_and_name)
    tree.lines = explanation.lines
    tree.preview = explanation.preview

    first_member = next(group_text.members_of(plan), None)
    mapped = _group_to_map(plan, kind_and_name)
    if first_member is not None and mapped.domains and plan.outcome != pb.GROUP_OUTCOME_SCHEDULED:
        with skip_if_unavailable(tree.notes, "the map"):
            scope = namespace if first_member.kind == "Run" else ""  # Nodes have no namespace
            inventory = await read_inventory(source, first_member.kind, scope)
            tree.notes += inventory.notes
            tree.map = _build_map(inventory, plan, mapped)
    return tree


async def _read_summaries(
    source: Source, namespace: str, named: group_lookup.Named, plan: pb.PlanGroupResponse
) -> dict[group_lookup.Named, GroupSummary]:
    _, name = named
    names = [name, *(group.name for group in group_text.groups_of(plan.root) if group.name)]
    rows = listing.groups(source.client, namespace=namespace, names=names[:_MAX_GROUPS])
    return {(row.kind, row.key.name): row async for row in rows}


def _group_to_map(plan: pb.PlanGroupResponse, named: group_lookup.Named) -> pb.GroupResult:
    """Return the named group if it lacks capacity in domains of its own, and otherwise the root."""
    for group in group_text.groups_of(plan.root):
        if (group.kind, group.name) == named and any(domain.nearest_miss.members for domain in group.domains):
            return group
    return plan.root


def _build_map(inventory: Inventory, plan: pb.PlanGroupResponse, group: pb.GroupResult) -> Map | None:
    """Return a map of the group's most promising domains, or None if the inventory has none of them."""
    layout = map_of(inventory, resource=first_lacking_resource(group.domains), by=group.topology_key)
    domains_by_value = {domain.value: domain for domain in layout.domains}
    promising_values = dict.fromkeys(result.value for result in _most_promising_domains(group))
    promising_domains = [domains_by_value[value] for value in promising_values if value in domains_by_value]
    if not promising_domains:
        return None
    layout.domains = promising_domains[:_MAX_DRAWN_DOMAINS]

    if plan.outcome == pb.GROUP_OUTCOME_FITS:
        new_members = [member for member in group_text.members_of(plan) if not member.scheduled]
        layout.mark_placements(Counter(member.candidate.name for member in new_members))
    return layout


def _most_promising_domains(group: pb.GroupResult) -> list[pb.DomainResult]:
    """Return the chosen domain, then the others in which the group fits, then those that lack the fewest members."""

    def sort_key(domain: pb.DomainResult) -> tuple[bool, bool, float]:
        fits = domain.outcome == pb.GROUP_OUTCOME_FITS
        is_chosen = fits and domain.value == group.domain
        lacking_members = domain.nearest_miss.members or math.inf  # a domain without that count comes last
        return not is_chosen, not fits, lacking_members

    return sorted(group.domains, key=sort_key)[:_MAX_LISTED_DOMAINS]


def _badge_of_state(summary: GroupSummary) -> tuple[str, str]:
    state = columns.group_state(summary)
    return state, _STYLE_BY_STATE.get(state, "idle")


def _badge_of_outcome(value: int) -> tuple[str, str]:
    """Return an outcome as words, and the CSS class of its badge."""
    words = columns.enum_name(pb.GroupOutcome, value).replace("_", " ").capitalize()
    if value in (pb.GROUP_OUTCOME_FITS, pb.GROUP_OUTCOME_SCHEDULED):
        return words, "good"
    if value in (pb.GROUP_OUTCOME_HELD, pb.GROUP_OUTCOME_NOT_TRIED):
        return words, "idle"
    return words, "bad"
