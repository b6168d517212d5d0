"""Formats the plan of a tree of groups as text. It must not call a server or print.

A tree is a root group with its descendants, and its members are Runs or Pods. A domain is one value of a topology
label, such as one rack. A nearest miss describes how close a group came to fitting.

`verdict` gives one line. `paragraph` gives the text of `berth why`, in this order:

1. `outcome`: where the tree would go, or else what it lacks in each domain, with a hint at the obstacle.
2. `needs`: the minimum, and how many members wait.
3. `caveats`: the constraints that Berth did not evaluate.
"""

from collections.abc import Iterator
from typing import Final

from berth.cli.output.lines import indented
from berth.cli.output.table import Table
from berth.cli.wording.item_text import caveat
from berth.v1 import group_service_pb2 as pb
from berth.v1.resources_pb2 import Diagnosis

DEFAULT_MAX_DOMAINS: Final = 5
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


def reserved_members(root: pb.GroupResult) -> list[pb.MemberResult]:
    """Return the members of a subtree that count as scheduled, but are not bound yet."""
    members = (member for group in groups_of(root) for member in group.members)
    return [member for member in members if member.reserved]


def awaited_members(root: pb.GroupResult) -> list[pb.MemberResult]:
    """Return the reserved members that hold the others back, because their claims are not ready."""
    return [member for member in reserved_members(root) if member.message]


def counted(number: int, noun: str = "member") -> str:
    """Format a count with its noun: `1 member`, `2 members`."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def verdict(plan: pb.PlanGroupResponse) -> str:
    """Summarize the plan in one line."""
    root = plan.root
    if plan.outcome == pb.GROUP_OUTCOME_FITS:
        return f"fits, {root.placed} of {counted(root.pending)}{where(root)}"
    if plan.outcome == pb.GROUP_OUTCOME_SCHEDULED:
        state = "reserved" if reserved_members(root) else "scheduled"
        return "; ".join([f"already {state}{where(root)}", *_describe_awaited(root)])
    if plan.outcome == pb.GROUP_OUTCOME_UNSCHEDULABLE:
        return f"does not fit: {root.nearest_miss.message or plan.message}"
    return f"{plan.reason}: {plan.message}"


def where(group: pb.GroupResult) -> str:
    """Return a suffix such as ` in rack r1`, or an empty string if the group has no domain."""
    return f" in {_format_domain(group, group.domain)}" if group.domain else ""


def paragraph(plan: pb.PlanGroupResponse, *, max_domains: int | None = DEFAULT_MAX_DOMAINS) -> Iterator[str]:
    """Yield the lines of `berth why` for a tree: the outcome, its minimum, and any constraints not evaluated.

    `max_domains` limits how many topology domains are listed. None lists all.
    """
    if not plan.HasField("root"):
        yield verdict(plan)
        return
    yield from outcome(plan, max_domains=max_domains)
    yield needs(plan.root)
    yield from caveats(plan)


def outcome(plan: pb.PlanGroupResponse, *, max_domains: int | None) -> Iterator[str]:
    """Yield where the tree would go, or what it lacks in each domain, closest fit first, up to `max_domains`."""
    root = plan.root
    if root.HasField("nearest_miss"):
        yield from _explain_nearest_miss(root, max_domains)
    elif is_blocked(plan):
        yield f"{plan.reason}: {plan.message}"
        yield from indented(_explain_failure_without_nearest_miss(plan))
    elif plan.outcome == pb.GROUP_OUTCOME_FITS:
        yield f"The group fits: {counted(root.placed)} would be placed{where(root)}."
    elif reserved := reserved_members(root):
        yield f"The group is reserved{where(root)}, with {counted(len(reserved))} not bound yet."
    else:
        yield f"The group is scheduled{where(root)}."
    yield from indented(_describe_fixed_domains(root))
    yield from indented(_describe_awaited(root))


def _describe_fixed_domains(group: pb.GroupResult) -> Iterator[str]:
    """Say why a group that does not fit, and that has scheduled members, was tried in only one domain."""
    if group.outcome != pb.GROUP_OUTCOME_UNSCHEDULABLE:
        return
    if group.scheduled and group.domains:
        domain = _format_domain(group, group.domains[0].value)
        yield f"the running members of {group.name} fix its {_topology_name(group)}, so the others must go to {domain}"
    for child in group.children:
        yield from _describe_fixed_domains(child)


def _describe_awaited(root: pb.GroupResult) -> Iterator[str]:
    awaited = awaited_members(root)
    if awaited:
        others = f" (1 of {len(awaited)} members that wait for claims)" if len(awaited) > 1 else ""
        yield f"{_member_title(awaited[0])} {awaited[0].message}{others}"


def needs(root: pb.GroupResult, subject: str = "") -> str:
    """Format the minimum of a tree and the counts of its members. `subject` replaces the tree's name."""
    minimum = counted(root.minimum, "member" if root.kind == "PodGroup" else "group")
    within = f" in one {_topology_name(root)}" if root.topology_key else ""
    reserved_count = len(reserved_members(root))
    reserved = f"{reserved_count} reserved, " if reserved_count else ""
    counts = f"{counted(root.pending)} waiting, {reserved}{root.scheduled - reserved_count} scheduled"
    subject = subject or f"{root.kind} {root.namespace}/{root.name}"
    return f"{subject} needs {minimum}{within}: {counts}"


def caveats(plan: pb.PlanGroupResponse) -> Iterator[str]:
    """Yield a line for each constraint of a member that Berth does not evaluate."""
    all_caveats = [text for member in members_of(plan) for text in member.caveats]
    distinct_caveats = dict.fromkeys(all_caveats)
    return map(caveat, distinct_caveats)


def members_table(plan: pb.PlanGroupResponse) -> Table:
    """Build a table with each member's candidate, or the reason why it has none."""
    rows = []
    for group in groups_of(plan.root):
        rows += [_member_row(group, member) for member in group.members]
    return Table(("MEMBER", "GROUP", "DOMAIN", "CANDIDATE", "VERDICT"), rows)


def _member_row(group: pb.GroupResult, member: pb.MemberResult) -> list[str]:
    member_verdict = "scheduled" if member.scheduled else member.message or "fits"
    if member.reserved:
        member_verdict = f"reserved, {member.message}" if member.message else "reserved"
    return [_member_title(member), group.name, group.domain, member.candidate.name, member_verdict]


def _explain_nearest_miss(root: pb.GroupResult, max_domains: int | None) -> Iterator[str]:
    """Yield what the tree lacks in up to `max_domains` domains (None for all), and what is at fault."""
    if root.domains:
        yield f"No {_topology_name(root)} fits: {len(root.domains)} considered"
        yield from indented(_misses_by_domain(root, max_domains))
    else:
        yield f"The group does not fit: {root.nearest_miss.message}"

    if root.search:  # how the search for another placement ended
        yield from indented([root.search])
    obstacle = _obstacle_other_than_capacity(root)
    if obstacle:
        yield from indented([obstacle])
    yield from indented(_claims_at_fault(root))


def _misses_by_domain(root: pb.GroupResult, max_domains: int | None) -> Iterator[str]:
    # The domains that lack the fewest members come first, and those without such a count last.
    with_count = [domain for domain in root.domains if domain.nearest_miss.members]
    without_count = [domain for domain in root.domains if not domain.nearest_miss.members]
    ranked = sorted(with_count, key=lambda domain: domain.nearest_miss.members) + without_count

    for domain in ranked[:max_domains]:
        yield domain.nearest_miss.message or f"{_format_domain(root, domain.value)}: {domain.message}"
    if max_domains is not None and len(ranked) > max_domains:
        yield f"and {len(ranked) - max_domains} more"


def _obstacle_other_than_capacity(root: pb.GroupResult) -> str:
    """Describe the first member that does not fit, if the obstacle is something like a taint.

    Return an empty string if any candidate, in any domain, rejected a member for lack of a resource.
    """
    rejected = _rejected_members(root)
    if not rejected:
        return ""
    diagnoses = [member.diagnosis for member in rejected]
    diagnoses += [domain.diagnosis for domain in root.domains]
    reasons = [reason for diagnosis in diagnoses for reason in diagnosis.reasons]
    lacks_capacity = any(reason.lacks for reason in reasons)
    if not reasons or lacks_capacity:
        return ""
    return _describe_failure(rejected[0])


def _claims_at_fault(root: pb.GroupResult) -> Iterator[str]:
    """Name the claims for which a member was rejected, each with the candidate that came closest."""
    diagnosis = _most_relevant_diagnosis(root)
    if diagnosis is None:
        return
    for reason in diagnosis.reasons:
        # For these plugins, the text of the nearest miss names the claim.
        if reason.plugin in _CLAIM_PLUGINS and reason.nearest_miss:
            candidate = f" ({reason.nearest.name})" if reason.nearest.name else ""
            yield f"{reason.nearest_miss}{candidate}"


def _most_relevant_diagnosis(root: pb.GroupResult) -> Diagnosis | None:
    """Return the diagnosis of the domain that came closest, or else that of the first member that does not fit."""
    for domain in root.domains:
        if domain.value == root.nearest_miss.domain:
            return domain.diagnosis
    for group in groups_of(root):
        rejected = _rejected_members(group)
        if rejected:
            return rejected[0].diagnosis
    return None


def _explain_failure_without_nearest_miss(plan: pb.PlanGroupResponse) -> list[str]:
    """Return a line about the first obstacle: a missing topology label, or a member that cannot be placed."""
    for group in groups_of(plan.root):
        found_no_domain = bool(group.topology_key) and not group.domains
        if group.outcome == pb.GROUP_OUTCOME_UNSCHEDULABLE and found_no_domain:
            return [f"no candidate that {group.name} may use has the label {group.topology_key}"]

        failed_members = _rejected_members(group) or _ineligible_members(group)
        if failed_members:
            return [_describe_failure(failed_members[0])]
    return []


def _rejected_members(group: pb.GroupResult) -> list[pb.MemberResult]:
    return [member for member in group.members if member.HasField("diagnosis")]


def _ineligible_members(group: pb.GroupResult) -> list[pb.MemberResult]:
    # The server lists them last, and counts them as neither scheduled nor pending.
    eligible_count = group.scheduled + group.pending
    return group.members[eligible_count:]


def _describe_failure(member: pb.MemberResult) -> str:
    return f"{_member_title(member)}: {member.message}"


def _member_title(member: pb.MemberResult) -> str:
    return f"{member.kind.lower()}/{member.item.name}"


def _format_domain(group: pb.GroupResult, value: str) -> str:
    """Format a domain as `rack r7`, or just `rack-7` if the value already starts with the topology label's name."""
    return value if value.startswith(_topology_name(group)) else f"{_topology_name(group)} {value}"


def _topology_name(group: pb.GroupResult) -> str:
    """Return the last part of the topology key: `zone` for `topology.kubernetes.io/zone`."""
    return group.topology_key.rpartition("/")[2]
