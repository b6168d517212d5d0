"""The list of groups, and the page of one tree of groups."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from berth import listing
from berth.cli import columns, group_text, groups
from berth.cli.explanation import explained
from berth.cli.failures import is_not_watched, skip_if_unavailable
from berth.errors import InvalidArgumentError
from berth.ui.cluster_map import Map, map_of
from berth.ui.labels import node_labels
from berth.ui.outline import outline
from berth.ui.pages.cluster import read_inventory
from berth.ui.pages.page import Page, Query, first
from berth.ui.source import Source
from berth.v1 import group_service_pb2 as pb
from berth.v1.inspection_service_pb2 import GroupSummary
from berth.v1.preemption_pb2 import PreviewPreemptionResponse

_MAX_GROUPS: Final = 1000
# How many topology domains of a group are listed, and how many the map draws.
_MAX_DOMAINS: Final = 12
_MAP_DOMAINS: Final = 4


@dataclass(slots=True)
class Tree:
    """What the page of a tree shows.

    `preview` is the preview of a preemption, if one is relevant. `map` has the domains in which the root group fits or
    comes closest to fitting. `notes` say what could not be read.
    """

    plan: pb.PlanGroupResponse
    preview: PreviewPreemptionResponse | None = None
    map: Map | None = None
    notes: list[str] = field(default_factory=list)
    lines: Sequence[str] = ()
    """The text of `berth why`, if the tree does not fit."""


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
    values = {"groups": reading.value, "most": _MAX_GROUPS, "columns": columns, "now": await source.now()}
    return Page("groups.html", "Groups", values, reading)


async def show(source: Source, query: Query) -> Page:
    """Show the tree that contains the group that the path names."""
    kind = "PodGroup" if query["kind"] == "podgroups" else "CompositePodGroup"
    name = query["name"]
    named = (kind, name)
    # Fill the cache of labels first, so that their time does not count as the time of the read below.
    await node_labels(source)
    reading = await source.read(("group", query["namespace"], named), lambda: _read(source, query["namespace"], named))
    plan = reading.value.plan
    blocks = outline(reading.value.lines or group_text.paragraph(plan, most=3))
    values = {
        "tree": reading.value,
        "plan": plan,
        "kind": kind,
        "blocks": [block for block in blocks if block.role != "preview"],  # the preview has a section of its own
    }
    helpers = {"text": group_text, "nearest": _nearest, "outcome": _outcome}
    return Page("group.html", name, values | helpers, reading)


async def _read(source: Source, namespace: str, named: groups.Named) -> Tree:
    session = source.session_in(namespace)
    tree = Tree(await groups.plan_dry_run(source.client, session, named, profile=""))
    if tree.plan.outcome != pb.GROUP_OUTCOME_FITS:
        why = await explained(source.client, session, named)
        tree.lines = why.lines
        tree.preview = why.preview
    root = tree.plan.root
    member = next(group_text.members_of(tree.plan), None)
    if member is None or not root.domains:
        return tree
    with skip_if_unavailable(tree.notes, "the map"):
        inventory = await read_inventory(source, member.kind, namespace if member.kind == "Run" else "")
        tree.notes += inventory.notes
        # The map shows the first resource that a member lacks, or else the default resource.
        lacking = [lack.resource for domain in root.domains for why in domain.diagnosis.reasons for lack in why.lacks]
        layout = map_of(inventory, resource=next(iter(lacking), ""), by=root.topology_key)
        by_value = {domain.value: domain for domain in layout.domains}
        nearest = [by_value[domain.value] for domain in _nearest(root) if domain.value in by_value]
        layout.domains = nearest[:_MAP_DOMAINS]
        if tree.plan.outcome == pb.GROUP_OUTCOME_FITS:
            members = group_text.members_of(tree.plan)
            layout.mark(Counter(member.candidate.name for member in members if not member.scheduled))
        tree.map = layout if layout.domains else None
    return tree


def _nearest(group: pb.GroupResult) -> list[pb.DomainResult]:
    """Return the chosen domain, then the others in which the group fits, then those that lack the fewest members."""

    def rank(domain: pb.DomainResult) -> tuple[bool, bool, bool, int]:
        lacks = domain.nearest_miss.members
        # False sorts before True. A domain without a count of lacking members comes last.
        return domain.value != group.domain, domain.outcome != pb.GROUP_OUTCOME_FITS, not lacks, lacks

    return sorted(group.domains, key=rank)[:_MAX_DOMAINS]


def _outcome(value: int) -> tuple[str, str]:
    """Return an outcome as words, and the CSS class of its badge."""
    words = columns.enum_name(pb.GroupOutcome, value).replace("_", " ").capitalize()
    if value in (pb.GROUP_OUTCOME_FITS, pb.GROUP_OUTCOME_SCHEDULED):
        return words, "good"
    if value in (pb.GROUP_OUTCOME_HELD, pb.GROUP_OUTCOME_NOT_TRIED):
        return words, "idle"
    return words, "bad"
