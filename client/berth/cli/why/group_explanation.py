"""Makes the calls behind `berth why` for a group, or for a member of a group.

A dry run of PlanGroup says whether the group fits, but has no cause and no remedies. The source of that advice depends
on the subject:

- `explain_group_in_manifests`: from a simulation of the group.
- `explain_named_group`: from Explain for one waiting member. If no member waits for Berth, it quotes what other
  programs report about a Pending Pod. It also explains a workload that has yet to create members.
- `explain_member`: from Explain for that member, and from a simulation if the member is a manifest.

Each of them adds a preview of preemption if the group does not fit in full. `_assemble_lines` joins the result of
PlanGroup, the advice and the preview.

This module imports gRPC, so verbs import it only when they are about to call a server.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, Final

from berth.cli.arguments import group_lookup
from berth.cli.arguments.lookup import watched_kinds
from berth.cli.arguments.options import ANY_GROUP
from berth.cli.connection.session import Session
from berth.cli.failures import ServerError, is_not_watched, skip_if_unavailable
from berth.cli.output.lines import as_line, indented
from berth.cli.output.printing import to_json_dict
from berth.cli.preempt import previews
from berth.cli.why import pending_text
from berth.cli.why.explanation_parts import (
    Explanation,
    drop_caveat_if_previewed,
    name_of_item,
    namespace_of_item,
    preview_fields,
    preview_lines,
)
from berth.cli.wording import advice_text, group_text, item_text, status_text
from berth.cli.wording.verdicts import as_member
from berth.client import Client
from berth.errors import BerthError
from berth.v1.group_service_pb2 import (
    GROUP_OUTCOME_FITS,
    GROUP_OUTCOME_UNSCHEDULABLE,
    MemberResult,
    PlanGroupRequest,
    PlanGroupResponse,
)
from berth.v1.inspection_service_pb2 import GROUP_STATE_DEGRADED, GROUP_STATE_FINISHED, ExplainResponse, GroupSummary
from berth.v1.preemption_pb2 import PreviewPreemptionResponse
from berth.v1.resources_pb2 import VERDICT_CODE_INELIGIBLE, VERDICT_CODE_UNSCHEDULABLE, Item, Verdict

# The JSON fields that the answer for a group takes from the answer for one of its members.
_REPORT_FIELDS: Final = ("reports", "notes")
_ADVICE_FIELDS: Final = ("cause", "remedies", "remediesIncomplete", *_REPORT_FIELDS)


@dataclass(frozen=True, slots=True)
class _PlanAdvice:
    """What a further call adds to the plan of a group: lines before and after those of the plan, and JSON fields."""

    before: Sequence[str] = ()
    after: Sequence[str] = ()
    footer: Sequence[str] = ()
    json_fields: dict[str, Any] = field(default_factory=dict)
    verdict: Verdict | None = None
    """Set if the plan would mislead, and is not shown.

    Either the group's own scheduler does not try it, or this process does not know the capacity that the leader keeps.
    """


def _assemble_lines(
    plan_lines: Iterable[str], advice: _PlanAdvice, preview: PreviewPreemptionResponse | None
) -> list[str]:
    if advice.verdict is not None:
        return [*advice.before, *advice.after, *advice.footer]
    return [*advice.before, *plan_lines, *advice.after, *preview_lines(preview), *advice.footer]


async def explain_group_in_manifests(
    client: Client, session: Session, tree: PlanGroupRequest, profile: str
) -> Explanation:
    """Explain a group that is given as manifests."""
    plan = await group_lookup.plan_dry_run(client, session, tree, profile)
    preview = await _preview_unless_all_fit(client, session, tree, plan, profile)
    advice = await _simulate_advice(client, tree, plan, profile)
    return _explanation_of_plan(plan, advice, preview)


async def explain_named_group(client: Client, session: Session, group: group_lookup.Named, profile: str) -> Explanation:
    """Explain a group in the cluster, and any workload that has yet to create members of the group."""
    kind, name = group
    try:
        plan = await group_lookup.plan_dry_run(client, session, group, profile)
    except (BerthError, ServerError) as error:
        if error.reason != "UNKNOWN_ITEM" and not is_not_watched(error):
            raise
        # A gang that labels declare does not exist before its first Pod, but its workload may.
        workload_explanation = await _explain_stalled_workload(client, session, name)
        if workload_explanation is not None:
            return workload_explanation
        if kind == ANY_GROUP and await _sees_labels_of_pods(client):
            raise _undeclared_group_error(session, name, error) from None
        raise

    group_explanation = await _explain_plan_of_named_group(client, session, group, plan, profile)
    group_explanation = await _with_stalled_workload(client, session, name, group_explanation)
    has_work_left = plan.root.pending or "stalled" in group_explanation.data  # as when its Job cannot create new Pods
    summary = await _summary_of(client, session, group)
    if summary.state == GROUP_STATE_FINISHED and not has_work_left:
        return replace(group_explanation, lines=["The group has finished: no member runs or waits any more."])
    if summary.state == GROUP_STATE_DEGRADED:
        state = as_line(f"The group is below its minimum: {summary.message}.")
        return replace(group_explanation, lines=[state, *group_explanation.lines])
    return group_explanation


async def _summary_of(client: Client, session: Session, group: group_lookup.Named) -> GroupSummary:
    """A plan cannot tell whether a group has finished, has lost members, or still waits for its first ones."""
    # This part is optional, so the note is dropped. ServerError means that the group was deleted meanwhile.
    with skip_if_unavailable(notes=[], what="its state"), suppress(ServerError):
        return await group_lookup.look_up(client, session, group)
    return GroupSummary()


async def _with_stalled_workload(
    client: Client, session: Session, group_name: str, group_explanation: Explanation
) -> Explanation:
    """Start with the explanation of the group's stalled workload, if there is one. No line is said twice."""
    workload_explanation = await _explain_stalled_workload(client, session, group_name)
    if workload_explanation is None:
        return group_explanation
    new_lines = [line for line in workload_explanation.lines if line not in group_explanation.lines]
    data = group_explanation.data | {"stalled": workload_explanation.data["stalled"]}
    return replace(group_explanation, lines=[*new_lines, *group_explanation.lines], data=data)


async def _sees_labels_of_pods(client: Client) -> bool:
    """Whether the server watches Pods, and so can tell that no Pod declares a group by a label."""
    return "Pod" in watched_kinds(await client.server_info())


def _undeclared_group_error(session: Session, name: str, error: Exception) -> ServerError:
    message = f"there is no group {session.settings.namespace}/{name}: no Pod has a label that declares it"
    if is_not_watched(error):
        message += ", and this server does not watch PodGroups"
    return ServerError("UNKNOWN_ITEM", message)


async def _explain_stalled_workload(client: Client, session: Session, group_name: str) -> Explanation | None:
    """Explain the workload that has yet to create members of the group, if there is one and the caller may see it."""
    with skip_if_unavailable(notes=[], what="its workload"):  # this part is optional, so the note is dropped
        answer = await client.explain_pending(namespace=session.settings.namespace, workload=f"PodGroup/{group_name}")
        if answer.stalled:
            lines = [*pending_text.stalled(answer, namespaces=False), *map(as_line, answer.notes)]
            return Explanation(lines, to_json_dict(answer), answer.verdict)
    return None


async def _explain_plan_of_named_group(
    client: Client, session: Session, group: group_lookup.Named, plan: PlanGroupResponse, profile: str
) -> Explanation:
    preview = await _preview_unless_all_fit(client, session, group, plan, profile)
    member = _choose_waiting_member(plan)
    if member is None:
        _, group_name = group
        advice = await _quote_reports_on_pending_pod(client, session, group_name)
    else:
        advice = await _ask_advice_of_member(client, session.item_ref(member.kind, member.item.name), plan, profile)
    return _explanation_of_plan(plan, advice, preview)


async def _ask_advice_of_member(client: Client, member: Item, plan: PlanGroupResponse, profile: str) -> _PlanAdvice:
    """Return the advice for a group. All members share one queue entry and their remedies, so any member will do."""
    answer = await client.explain(member, profile=profile)
    json_fields = _select_fields(to_json_dict(answer), _ADVICE_FIELDS)
    if item_text.caveats_of_scheduler(answer):
        json_fields["caveats"] = list(answer.plan.diagnosis.caveats)
    # If the group fits, only the member's cause says why it still waits, such as that its scheduler has refused it.
    if answer.cause.reason != "MemberOfGroup" or plan.outcome == GROUP_OUTCOME_FITS:
        return replace(_advice_in_answer(answer, member), json_fields=json_fields)

    # The lines of the plan already start with the message of this cause, so only its facts are new.
    advice = _advice_in_answer(_without_cause(answer), member)
    return replace(advice, after=[*indented(answer.cause.facts), *advice.after], json_fields=json_fields)


def _without_cause(answer: ExplainResponse) -> ExplainResponse:
    copy = ExplainResponse()
    copy.CopyFrom(answer)
    copy.ClearField("cause")
    return copy


def _advice_in_answer(answer: ExplainResponse, member: Item) -> _PlanAdvice:
    """Word the answer about a member: its cause before the plan, its remedies after, and its status as the footer."""
    before: list[str] = []
    after: list[str] = []
    if answer.HasField("cause"):
        before += item_text.cause(answer, name_of_item(member))
        before += item_text.reports(answer, name_of_item(member))
    else:
        # No line has named the member so far. Without a name to leave out, each report says which Pod it is about.
        after += item_text.reports(answer, name="")
    after += item_text.advice(answer, namespace_of_item(member), "The group")
    footer = [*map(as_line, answer.notes), *status_text.status_lines(answer)]
    after += item_text.caveats_of_scheduler(answer)
    if answer.reason == "ReservedForWaiting" and answer.plan.HasField("fits"):
        kept = Verdict(code=VERDICT_CODE_UNSCHEDULABLE, reason=answer.reason, message=answer.message)
        return _PlanAdvice(before or [answer.message], after, footer, verdict=kept)
    verdict = None
    if answer.cause.reason == "HeldByKubeScheduler":
        verdict = Verdict(code=VERDICT_CODE_INELIGIBLE, reason=answer.cause.reason, message=answer.cause.message)
    return _PlanAdvice(before, after, footer, verdict=verdict)


def _choose_waiting_member(plan: PlanGroupResponse) -> MemberResult | None:
    """Return a member that is not bound. One that a filter rejects is best, because it has the most exact cause."""
    waiting = [member for member in group_text.members_of(plan) if not member.scheduled]
    for member in waiting:
        if member.HasField("diagnosis"):
            return member
    waiting = group_text.awaited_members(plan.root) or waiting
    return waiting[0] if waiting else None


async def _quote_reports_on_pending_pod(client: Client, session: Session, group_name: str) -> _PlanAdvice:
    """Return what other programs report about a member that is Pending although it is gated or bound."""
    with skip_if_unavailable(notes=[], what="its Pods"):  # this part is optional, so the note is dropped
        namespace = session.settings.namespace
        page = await client.list_pods(namespace=namespace, group=group_name, phases=["Pending"], page_size=1)
        if page.pods:
            pod_name = page.pods[0].key.name
            answer = await client.explain(session.item_ref("Pod", pod_name))
            lines: list[str] = []
            if answer.reports:
                lines += item_text.cause(answer, pod_name)
                lines += item_text.reports(answer, pod_name)
            lines += map(as_line, answer.notes)
            return _PlanAdvice(after=lines, json_fields=_select_fields(to_json_dict(answer), _REPORT_FIELDS))
    return _PlanAdvice()


async def explain_member(
    client: Client, session: Session, item: Item, answer: ExplainResponse, profile: str
) -> Explanation:
    """Explain a member by the plan of its group. `answer` is the response of Explain for the member alone."""
    item_or_inline_group = as_member(item)  # a manifest is planned as an inline group
    plan = await client.plan_group(item_or_inline_group, profile=profile)
    preview = await _preview_unless_all_fit(client, session, item_or_inline_group, plan, profile)
    simulated = _PlanAdvice()
    if isinstance(item_or_inline_group, PlanGroupRequest):
        simulated = await _simulate_advice(client, item_or_inline_group, plan, profile)
    drop_caveat_if_previewed(answer, preview)

    own = _advice_in_answer(answer, item)
    advice = replace(own, before=[*own.before, *simulated.before], after=[*simulated.after, *own.after])
    lines = _assemble_lines([*group_text.paragraph(plan), *_outcome_for_member(plan, item)], advice, preview)

    verdict = advice.verdict or plan.verdict
    group_fields = {"group": to_json_dict(plan), "verdict": to_json_dict(verdict)}
    data = to_json_dict(answer) | group_fields | preview_fields(preview) | simulated.json_fields
    return Explanation(lines, data, verdict, answer, preview)


def _outcome_for_member(plan: PlanGroupResponse, item: Item) -> Iterator[str]:
    """Yield a line that says where the item would go, if its group can be placed."""
    member = _find_member(plan, item)
    if member is None or group_text.is_blocked(plan):
        return
    if member.HasField("candidate"):
        yield f"This member would go to {member.candidate.name}."
    else:
        yield f"This member would be left out: {member.message}."


def _find_member(plan: PlanGroupResponse, item: Item) -> MemberResult | None:
    is_run = item.HasField("run") or to_json_dict(item.manifest).get("kind") == "Run"
    kind = "Run" if is_run else "Pod"
    name = name_of_item(item)
    for member in group_text.members_of(plan):
        if member.kind == kind and (member.item.name == name or _comes_from_manifest(member)):
            return member
    return None


def _comes_from_manifest(member: MemberResult) -> bool:
    """Whether a member exists only in the request. The name cannot tell: a Job's Pod is not named like the Job."""
    return not member.item.uid


async def _preview_unless_all_fit(
    client: Client, session: Session, group: previews.Preemptor, plan: PlanGroupResponse, profile: str
) -> PreviewPreemptionResponse | None:
    """Preview a preemption if the tree, or a member beyond its minimum, does not fit."""
    fits_partly = plan.outcome == GROUP_OUTCOME_FITS and plan.root.placed < plan.root.pending
    if fits_partly or plan.outcome == GROUP_OUTCOME_UNSCHEDULABLE:
        return await previews.summary(client, session, group, profile)
    return None


async def _simulate_advice(
    client: Client, tree: PlanGroupRequest, plan: PlanGroupResponse, profile: str
) -> _PlanAdvice:
    """Return the cause and the remedies for a group in manifests, if the group does not fit."""
    members = list(group_text.members_of(plan))
    if not members or plan.outcome != GROUP_OUTCOME_UNSCHEDULABLE:
        return _PlanAdvice()

    simulation = await client.simulate(tree, remedies=True, profile=profile)
    result = simulation.results[0]
    cause: list[str] = []
    if result.HasField("cause"):
        cause += advice_text.cause("A member does not fit", result.cause)
    remedies = list(advice_text.remedies(simulation.remedies, members[0].item.namespace, "The group"))
    if not remedies:  # those of Runs are in the step's own result
        remedies += item_text.remedies(result.would_fit_if)
    if not remedies and simulation.remedies_incomplete:
        remedies.append(item_text.SEARCH_LIMIT_REACHED)
    json_fields = _select_fields(to_json_dict(result) | to_json_dict(simulation), (*_ADVICE_FIELDS, "wouldFitIf"))
    return _PlanAdvice(before=cause, after=remedies, json_fields=json_fields)


def _explanation_of_plan(
    plan: PlanGroupResponse, advice: _PlanAdvice, preview: PreviewPreemptionResponse | None
) -> Explanation:
    lines = _assemble_lines(group_text.paragraph(plan), advice, preview)
    data = to_json_dict(plan) | preview_fields(preview) | advice.json_fields
    verdict = advice.verdict or plan.verdict
    if group_text.awaited_members(plan.root):  # PLACED, but --exit-code must not report a success
        verdict = Verdict(code=VERDICT_CODE_INELIGIBLE, reason="WaitingForClaims", message=group_text.verdict(plan))
    return Explanation(lines, data, verdict, preview=preview)


def _select_fields(data: dict[str, Any], names: Sequence[str]) -> dict[str, Any]:
    return {name: value for name, value in data.items() if name in names}
