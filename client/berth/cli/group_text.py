"""Formats the plan of a tree of groups as text. It must not call a server or print.

A tree is a root group with its descendants, and its members are Runs or Pods. A domain is one value of a topology
label, such as one rack. A nearest miss describes how close a group came to fitting.
"""

from collections.abc import Iterator
from typing import Final

from berth.cli.item_text import caveat, remedies
from berth.cli.lines import indented
from berth.cli.table import Table
from berth.v1 import group_service_pb2 as pb

MOST_DOMAINS: Final = 5
"""The number of topology domains that `why` shows. `describe` shows all."""
_CLAIM_PLUGINS: Final = ("DynamicResources", "VolumeBinding", "NodeVolumes")


def is_blocked(plan: pb.PlanGroupResponse) -> bool:
    """Whether the tree can't be placed now, for whatever reason."""
    return plan.outcome not in (pb.GROUP_OUTCOME_FITS, pb.GROUP_OUTCOME_SCHEDULED)


def groups_of(group: pb.GroupResult) -> Iterator[pb.GroupResult]:
    """Yield a group and all its descendants."""
    yield group
    for child in group.children:
        yield from groups_of(child)


def members_of(plan: pb.PlanGroupResponse) -> Iterator[pb.MemberResult]:
    """Yield all members of the tree."""
    return (member for group in groups_of(plan.root) for member in group.members)


def counted(number: int, noun: str = "member") -> str:
    """Format a count with its noun: `1 member`, `2 members`."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def verdict(plan: pb.PlanGroupResponse) -> str:
    """Summarize the plan in one line."""
    root = plan.root
    if plan.outcome == pb.GROUP_OUTCOME_FITS:
        return f"fits, {root.placed} of {counted(root.pending)}{where(root)}"
    if plan.outcome == pb.GROUP_OUTCOME_SCHEDULED:
        return f"already scheduled{where(root)}"
    if plan.outcome == pb.GROUP_OUTCOME_UNSCHEDULABLE:
        return f"does not fit: {root.nearest_miss.message or plan.message}"
    return f"{plan.reason}: {plan.message}"


def where(group: pb.GroupResult) -> str:
    """Return a suffix such as ` in rack r1`, or an empty string if the group has no domain."""
    return f" in {_domain(group, group.domain)}" if group.domain else ""


def paragraph(plan: pb.PlanGroupResponse, *, most: int | None = MOST_DOMAINS) -> Iterator[str]:
    """Yield the lines of `berth why` for a tree: the outcome, its minimum, and any constraints not evaluated."""
    if not plan.HasField("root"):
        yield verdict(plan)
        return
    yield from outcome(plan, most=most)
    yield needs(plan.root)
    yield from caveats(plan)


def outcome(plan: pb.PlanGroupResponse, *, most: int | None) -> Iterator[str]:
    """Yield where the tree would go, or what it lacks in each domain, closest fit first, up to `most` domains."""
    root = plan.root
    if root.HasField("nearest_miss"):
        yield from _misses(root, most)
    elif is_blocked(plan):
        yield f"{plan.reason}: {plan.message}"
        yield from indented(_obstacle(plan))
    elif plan.outcome == pb.GROUP_OUTCOME_FITS:
        yield f"The group fits: {counted(root.placed)} would be placed{where(root)}."
    else:
        yield f"The group is scheduled{where(root)}."


def needs(root: pb.GroupResult, subject: str = "") -> str:
    """Format the minimum of a tree and the counts of its members. `subject` replaces the tree's name."""
    minimum = counted(root.minimum, "member" if root.kind == "PodGroup" else "group")
    within = f" in one {_level(root)}" if root.topology_key else ""
    counts = f"{counted(root.pending)} waiting, {root.scheduled} scheduled"
    subject = subject or f"{root.kind} {root.namespace}/{root.name}"
    return f"{subject} needs {minimum}{within}: {counts}"


def caveats(plan: pb.PlanGroupResponse) -> Iterator[str]:
    """Yield a line for each constraint of a member that Berth does not evaluate."""
    return map(caveat, dict.fromkeys(caveat_text for member in members_of(plan) for caveat_text in member.caveats))


def members_table(plan: pb.PlanGroupResponse) -> Table:
    """Build a table with each member's candidate, or the reason why it has none."""
    rows = [
        [
            f"{member.kind.lower()}/{member.item.name}",
            group.name,
            group.domain,
            member.candidate.name,
            "scheduled" if member.scheduled else member.message or "fits",
        ]
        for group in groups_of(plan.root)
        for member in group.members
    ]
    return Table(("MEMBER", "GROUP", "DOMAIN", "CANDIDATE", "VERDICT"), rows)


def _misses(root: pb.GroupResult, most: int | None) -> Iterator[str]:
    """Yield what the tree lacks in up to `most` domains (None for all), and any hint about what would help."""
    nearest = root.nearest_miss
    level = _level(root)
    if root.domains:
        yield f"No {level} fits: {len(root.domains)} considered"
        # The domains that lack the fewest members come first, and those without such a count last.
        ranked = sorted(root.domains, key=lambda domain: (not domain.nearest_miss.members, domain.nearest_miss.members))
        yield from indented(
            domain.nearest_miss.message or f"{_domain(root, domain.value)}: {domain.message}"
            for domain in ranked[:most]
        )
        if most is not None and len(ranked) > most:
            yield from indented([f"and {len(ranked) - most} more"])
    else:
        yield f"The group does not fit: {nearest.message}"
    obstacle = _other_obstacle(root)
    # `search` says how the search for another placement ended, if there was one.
    yield from indented(filter(None, (root.search, obstacle, *_claims_at_fault(root))))
    if obstacle:
        return  # more capacity would not help
    # Pods get simulated remedies. A CompositePodGroup gets no hint: if the failing child fitted, the next might not.
    if root.kind == "PodGroup" and any(member.kind == "Run" for member in root.members):
        place = f" in {_domain(root, nearest.domain)}" if nearest.domain else ""
        yield from remedies([f"capacity for {counted(nearest.members, 'more member')}{place}"])


def _claims_at_fault(root: pb.GroupResult) -> Iterator[str]:
    """Name the claims for which the first member that does not fit was rejected, in the nearest domain if any."""
    nearest = [domain.diagnosis for domain in root.domains if domain.value == root.nearest_miss.domain]
    every_member = (member for group in groups_of(root) for member in group.members)
    members = [member.diagnosis for member in every_member if member.HasField("diagnosis")]
    diagnoses = nearest or members
    if not diagnoses:
        return
    for reason in diagnoses[0].reasons:
        # For these plugins, the text of the nearest miss names the claim. `nearest` is the candidate that it is about.
        if reason.plugin in _CLAIM_PLUGINS and reason.nearest_miss:
            yield reason.nearest_miss + (f" ({reason.nearest.name})" if reason.nearest.name else "")


def _other_obstacle(root: pb.GroupResult) -> str:
    """Describe the first member that does not fit, if the obstacle is something other than capacity, such as a taint.

    Return an empty string if any candidate, in any domain, rejected a member for lack of a resource.
    """
    refused = [member for member in root.members if member.HasField("diagnosis")]
    diagnoses = [member.diagnosis for member in refused] + [domain.diagnosis for domain in root.domains]
    reasons = [reason for diagnosis in diagnoses for reason in diagnosis.reasons]
    if not refused or not reasons or any(reason.lacks for reason in reasons):
        return ""
    return f"{refused[0].kind.lower()}/{refused[0].item.name}: {refused[0].message}"


def _obstacle(plan: pb.PlanGroupResponse) -> Iterator[str]:
    """Yield why a tree without a nearest miss failed: a missing topology label, or a member that cannot be placed."""
    for group in groups_of(plan.root):
        if group.outcome == pb.GROUP_OUTCOME_UNSCHEDULABLE and group.topology_key and not group.domains:
            yield f"no candidate that {group.name} may use has the label {group.topology_key}"
            return
        # Ineligible members are listed last, and count as neither scheduled nor pending.
        ineligible = group.members[group.scheduled + group.pending :]
        rejected = [member for member in group.members if member.HasField("diagnosis")]
        first = next(iter(rejected or ineligible), None)
        if first is not None:
            yield f"{first.kind.lower()}/{first.item.name}: {first.message}"
            return


def _domain(group: pb.GroupResult, value: str) -> str:
    """Format a domain as `rack r7`, or just `rack-7` if the value already starts with the topology label's name."""
    return value if value.startswith(_level(group)) else f"{_level(group)} {value}"


def _level(group: pb.GroupResult) -> str:
    """Return the last part of the topology key: `zone` for `topology.kubernetes.io/zone`."""
    return group.topology_key.rpartition("/")[2]
