"""Says where kube-scheduler would treat one of its Pods differently from Berth.

Berth evaluates every Pod by its own rules, and docs/reference/differences.md lists where those differ. If the objects
show that kube-scheduler will not try a group, that is the cause. Any other difference that applies is a caveat.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from berth_server.api.group_results import GroupOutcome
from berth_server.api.verdict import Verdict, VerdictCode
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.assembly import (
    ReadyTree,
    UpperBound,
    describe_missing_members,
    groups_below,
    members_below,
)
from berth_server.inspection.explain.wait_cause import WaitCause
from berth_server.inspection.hints import candidate_kept_for_nominees
from berth_server.kinds.pod.devices.pod_claims import pod_claims
from berth_server.kinds.pod.devices.reasons import DeviceRefusal
from berth_server.kinds.pod.model.node_selectors import NodeOperator, parse_int64
from berth_server.kinds.pod.model.spec import DEFAULT_SCHEDULER, needs_of
from berth_server.kinds.pod.volumes.facts import CLAIM, claim_of
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import Group
from berth_server.objects.item import Item, Stage, is_waiting
from berth_server.objects.selectors import EVERYTHING
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.placement.groups.trees import Trees
from berth_server.state.cluster import ClusterState

HELD_BY_KUBE_SCHEDULER: Final = "HeldByKubeScheduler"
_VERSION_AND_STRING: Final = re.compile(r"""[vV]ersion\W*[!=]=\s*["']""")


class GroupDifferences(Frozen):
    """What kube-scheduler makes of a tree."""

    cause: WaitCause | None = None
    """Why kube-scheduler does not try the tree at all."""
    caveats: Sequence[str] = ()


def waits_for_kube_scheduler(reader: Reader, item: Item) -> bool:
    """Whether the item is an unbound Pod of the default scheduler, and Berth has not replaced that scheduler."""
    return item.scheduler == DEFAULT_SCHEDULER and is_waiting(item) and not reader.kind(item).eligibility.is_ours(item)


# --- groups -----------------------------------------------------------------------------------------------------------


async def differences_of_group(reader: Reader, member: Item, profile: str, outcome: GroupOutcome) -> GroupDifferences:
    """Apply the rules of kube-scheduler to a member's tree. `outcome` is that by the rules of Berth."""
    root = Trees(reader).root_of_member(member)
    if root is None or root.is_declared_gang or not waits_for_kube_scheduler(reader, member):
        return GroupDifferences()
    state = reader.state
    members = _unfinished_members(state, root)

    caveats = [*_caveats_of_members(state, root, members), *_caveats_of_shared_claims(state, root, members)]
    if outcome not in (GroupOutcome.FITS, GroupOutcome.UNSCHEDULABLE):
        return GroupDifferences(None, caveats)  # Berth would not try the tree either, and says why

    cause = _cause_of_members(root, members) or _cause_of_minimum(state, root)
    if outcome is GroupOutcome.FITS and cause is None:
        if _has_competing_group(reader, member, members):
            caveats.append("it orders groups of equal priority in its own way, and another may take the place first")
        if await _needs_search(reader, root, profile):
            caveats.append("it tries the members in one order only, and this group fits only in another")
    return GroupDifferences(cause, caveats)


def _has_competing_group(reader: Reader, member: Item, own_members: Sequence[Item]) -> bool:
    """Whether another tree with the member's priority waits for kube-scheduler."""
    groups = reader.state.groups
    priority = groups.priority_of(member)
    pod_groups = [group for group in groups if not group.is_declared_gang]
    all_uids = {uid for group in pod_groups for uid in groups.members(group)}
    for uid in all_uids.difference(own.uid for own in own_members):
        other = reader.state.items[uid]
        if waits_for_kube_scheduler(reader, other) and not other.gates and groups.priority_of(other) == priority:
            return True
    return False


def _unfinished_members(state: ClusterState, group: Group) -> list[Item]:
    members = [state.items[uid] for uid in sorted(members_below(state, group))]
    return [member for member in members if member.stage is not Stage.TERMINAL]


def _cause_of_members(root: Group, members: Sequence[Item]) -> WaitCause | None:
    group_preempts = root.preemption_policy != "Never"
    for member in members:
        pod = f"pod/{member.name}"
        if member.gates:
            problem = f"holds back all of {root.title}, because {pod} has a scheduling gate"
            return _held(problem, "Remove that gate.")
        if root.has_priority and member.own_priority != root.priority:
            problem = f"refuses {root.title} of priority {root.priority}, because {pod} has {member.own_priority}"
            return _held(problem, "Give the group and all its Pods the same priorityClassName.")
        if root.preemption_policy and member.preempts != group_preempts:
            problem = f"refuses {root.title}, because {pod} has another preemptionPolicy"
            return _held(problem, "Give the group and all its Pods the same priorityClassName.")
    return None


def _cause_of_minimum(state: ClusterState, root: Group) -> WaitCause | None:
    missing = describe_missing_members(state, root, lambda group: UpperBound(len(_unfinished_members(state, group))))
    if not missing:
        return None
    fact = "It does not count members that have ended. Create the missing Pods, or lower minCount."
    return _held(f"waits for more members: {missing}", fact)


def _held(predicate: str, fact: str) -> WaitCause:
    clause = f"kube-scheduler {predicate}"
    verdict = Verdict(VerdictCode.INELIGIBLE, HELD_BY_KUBE_SCHEDULER, clause)
    return WaitCause((HELD_BY_KUBE_SCHEDULER,), clause, verdict=verdict).with_clause(clause, fact)


def _caveats_of_members(state: ClusterState, root: Group, members: Sequence[Item]) -> Iterator[str]:
    if any(member.terminating for member in members):
        yield "it counts terminating members toward the minimum"

    waiting = [needs_of(member) for member in members if is_waiting(member)]
    has_topology_key = any(group.key for group in groups_below(state, root))
    if has_topology_key and any(pod.spreads or pod.affinities.required or pod.affinities.repelled for pod in waiting):
        yield "it applies affinity and spread only within the domain that it tries"


def _caveats_of_shared_claims(state: ClusterState, root: Group, members: Sequence[Item]) -> Iterator[str]:
    waiting = [needs_of(member) for member in members if is_waiting(member)]
    for use, users in Counter(use for pod in waiting for use in set(pod.claims)).items():
        claim = claim_of(state.view(members[0]), use) if users > 1 else None
        if claim is not None and not claim.volume:
            yield f"it keeps the members that share the new claim {use.name} on one Node"
            break

    named_claims = Counter(entry.claim for pod in waiting for entry in pod.resource_claims)
    del named_claims[""]  # a claim from a template belongs to one Pod
    if any(group.claims for group in groups_below(state, root)) or max(named_claims.values(), default=0) > 1:
        yield "it allocates a shared ResourceClaim for the first member, and tries no other devices"


async def _needs_search(reader: Reader, root: Group, profile: str) -> bool:
    """Whether a tree that Berth would place fails in a single greedy pass, which is all that kube-scheduler makes."""
    trees = Trees(reader)
    pause = ShortSteps(reader.clock)
    ready = await trees.assembled_in_steps(root, pause)
    if not isinstance(ready, ReadyTree):
        return False
    outcome = await evaluate(trees.context(profile, pause), ready.tree, search=False, skip=True, steer=False)
    return not outcome.fits


# --- one Pod ----------------------------------------------------------------------------------------------------------


def caveats_of_pod(evaluation: Evaluation, of_group: GroupDifferences) -> list[str]:
    """Return a caveat for each rule by which kube-scheduler may decide otherwise about one of its Pods."""
    if not waits_for_kube_scheduler(evaluation.reader, evaluation.item) or evaluation.obstacle():
        return []
    rules = [*of_group.caveats, *_caveats_of_spec(evaluation), *_caveats_of_devices(evaluation)]
    if not evaluation.summary().feasible:
        rules += _caveats_of_rejection(evaluation)
    return [f"kube-scheduler ({rule})" for rule in rules]


def _caveats_of_spec(evaluation: Evaluation) -> Iterator[str]:
    needs = needs_of(evaluation.item)
    if any(spread.selector == EVERYTHING for spread in needs.spreads):
        yield "before 1.38, a spread constraint with an empty labelSelector counts no Pod"

    preferences = [rule for _weight, term in needs.preferred_nodes for rule in term.requirements]
    bounds = [rule.values[0] for rule in preferences if rule.operator in (NodeOperator.GT, NodeOperator.LT)]
    if any(parse_int64(bound) is None for bound in bounds):
        yield "if several Nodes fit, it fails on the preferred node affinity whose Gt or Lt has no number"


def _caveats_of_devices(evaluation: Evaluation) -> Iterator[str]:
    item = evaluation.item
    if not needs_of(item).resource_claims:
        return
    uses = pod_claims(item, evaluation.cycle.view)
    if isinstance(uses, DeviceRefusal):
        return

    allocations_to_join = [use.claim.allocation for use in uses if not use.is_reserved(item)]
    if any(allocation and not allocation.allocation_timestamp for allocation in allocations_to_join):
        yield "it may fail to add a Pod to a ResourceClaim without allocationTimestamp"

    unallocated = [use.claim for use in uses if use.claim.allocation is None]
    options = [option for claim in unallocated for option in claim.requests.every_option()]
    if {option.admin for option in options} == {True, False}:
        yield "from 1.38 on, it lets a Pod have one device both with and without adminAccess"
    if any(_VERSION_AND_STRING.search(selector) for option in options for selector in option.selectors):
        yield "it fails on a device selector that compares a version with a string"


def _caveats_of_rejection(evaluation: Evaluation) -> Iterator[str]:
    state = evaluation.reader.state
    item = evaluation.item
    has_foreign_nominee = any(nominee.scheduler != item.scheduler for _row, nominee in evaluation.cycle.view.nominees)
    if has_foreign_nominee and candidate_kept_for_nominees(state, evaluation.cycle):
        yield "it ignores the nominations of other schedulers"

    reasons = {count.reason for count in evaluation.summary().reasons}
    if "InsufficientStorage" in reasons:
        claims = (related.value for related in state.related.values() if related.kind == CLAIM)
        if any(claim.selected_node and not claim.volume for claim in claims):
            yield "it does not subtract the volumes that are being made from the reported capacity"
    if "InsufficientDevices" in reasons and item.preempts and item.priority > 0:
        yield "it evicts for devices only with the feature gate DRAPreemption"
    if reasons & {"DeviceSearchLimit", "DeviceSelectorLimit"}:
        yield "it limits selectors and the search for devices by time, and may accept what is too costly for Berth"
