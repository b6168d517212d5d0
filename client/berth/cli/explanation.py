"""Makes the calls behind `berth why`, and joins the responses into one `Explanation`.

- `explained` is for one Pod, Run or group. A member of a group is placed only with its group, so the answer for a
  member is the plan of the whole group.
- `explained_name` is for a bare name, whose kind must be found first.
- `explained_pending` is for a workload, or for everything that is Pending.

If the subject does not fit, a further call previews whether preemption would help. A group is given either by its kind
and name, as a tuple, or by manifests, as a PlanGroupRequest.

This module imports gRPC, so verbs import it only when they are about to call a server.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from berth.cli import advice_text, group_text, groups, item_text, pending_text, preemption_text, previews
from berth.cli.failures import ServerError, is_not_watched, skip_if_unavailable
from berth.cli.lines import as_line, indented
from berth.cli.lookup import try_each_kind, watched_kinds
from berth.cli.options import ANY_GROUP
from berth.cli.printing import to_json_dict
from berth.cli.session import Session
from berth.cli.verdicts import as_member, verdict_of
from berth.client import Client
from berth.errors import BerthError
from berth.v1 import resources_pb2 as pb
from berth.v1.group_service_pb2 import (
    GROUP_OUTCOME_FITS,
    GROUP_OUTCOME_UNSCHEDULABLE,
    PlanGroupRequest,
    PlanGroupResponse,
)
from berth.v1.inspection_service_pb2 import ExplainResponse, PendingCause
from berth.v1.preemption_pb2 import PreviewPreemptionResponse

_MAX_NAMES: Final = 1000
_WORKLOADS: Final = ("Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob", "ReplicaSet")
"""The kinds that a bare name may mean."""
_MEMBER_OF_GROUP: Final = "MemberOfGroup"
_REPORTS: Final = ("reports", "notes")
_ADVICE: Final = ("cause", "remedies", "remediesIncomplete", *_REPORTS)
"""The JSON fields that the answer for a group takes from the answer for one of its members."""


@dataclass(frozen=True, slots=True)
class Explanation:
    """The answer as text and as JSON.

    If the subject is one Run or Pod, `answer` and `preview` are the responses that the text is made from.
    """

    lines: Sequence[str]
    data: dict[str, Any]
    verdict: pb.Verdict
    answer: ExplainResponse | None = None
    preview: PreviewPreemptionResponse | None = None


async def explained(
    client: Client,
    session: Session,
    what: pb.Item | groups.Named | PlanGroupRequest,
    profile: str = "",
    *,
    matrix_rows: int = 0,
) -> Explanation:
    """Explain a Run or Pod, a group that exists in the cluster, or a group given as manifests."""
    if not isinstance(what, pb.Item):
        return await _of_group(client, session, what, profile)
    answer = await client.explain(what, profile=profile, matrix_rows=matrix_rows)
    is_rejected = answer.plan.HasField("unschedulable")
    own_result = answer.plan.unschedulable if is_rejected else answer.plan.fits
    # In two cases neither the group nor a preview adds anything: the API server would refuse the manifest, or the Nodes
    # are not known. The second is the only case in which a rejected Pod has the verdict NOT_JUDGED.
    is_refused = answer.verdict.code == pb.VERDICT_CODE_REFUSED
    lacks_nodes = is_rejected and answer.verdict.code == pb.VERDICT_CODE_NOT_JUDGED
    is_final = is_refused or lacks_nodes
    is_member = answer.verdict.code == pb.VERDICT_CODE_WITH_GROUP or (own_result.group and not is_final)
    # A member that has a reservation has its place already, so its own answer is enough.
    if is_member and not own_result.HasField("reservation"):
        try:
            return await _of_member(client, session, what, answer, profile)
        except BerthError as error:
            if error.reason != "INVALID_FIELD":  # the server does not watch groups, or the member cannot join one
                raise
    preview = await previews.summary(client, session, what, profile) if is_rejected and not is_final else None
    lines = item_text.paragraph(answer, _preview_lines(preview, answer), _name(what), _namespace(what))
    printable_lines = list(map(as_line, lines))
    data = to_json_dict(answer) | _preview_data(preview)
    return Explanation(printable_lines, data, verdict_of(answer), answer, preview)


def _name(item: pb.Item) -> str:
    return item.pod.name or item.run.name or (to_json_dict(item.manifest).get("metadata") or {}).get("name") or ""


def _namespace(item: pb.Item) -> str:
    return item.pod.namespace or (to_json_dict(item.manifest).get("metadata") or {}).get("namespace") or ""


def _preview_lines(preview: PreviewPreemptionResponse | None, answer: ExplainResponse | None = None) -> list[str]:
    """Return the lines about a preview, and drop the caveat of `answer` that says that preemption is ignored."""
    if preview is None:
        return []
    if answer is not None:
        previews.drop_caveat(answer.plan.diagnosis)
    return list(preemption_text.summary(preview))


def _preview_data(preview: PreviewPreemptionResponse | None) -> dict[str, Any]:
    return {} if preview is None else {"preemption": to_json_dict(preview)}


async def explained_name(client: Client, session: Session, name: str, profile: str) -> Explanation:
    """Explain the Run, else the Pod, the group or the workload with this name. Raises ServerError UNKNOWN_ITEM."""

    async def ask(kind: str) -> Explanation:
        if kind in _WORKLOADS:
            namespace = session.settings.namespace
            return await explained_pending(
                client, session, namespace, selector="", workload=f"{kind}/{name}", profile=profile
            )
        return await explained(
            client, session, (kind, name) if kind == ANY_GROUP else session.item_ref(kind, name), profile
        )

    return await try_each_kind(client, session, name, ("Run", "Pod", ANY_GROUP), ask, _WORKLOADS)


async def explained_pending(
    client: Client, session: Session, namespace: str, selector: str, workload: str, profile: str
) -> Explanation:
    """Explain all Pending items of a namespace ("" for all), or those of a workload (`Kind/name`), by cause."""
    answer = await client.explain_pending(
        namespace=namespace, label_selector=selector, workload=workload, max_names=_MAX_NAMES, profile=profile
    )
    # A workload is unknown if no Pod belongs to it, it lacks no Pods (`stalled`), and the server has not found it.
    if workload and not (answer.selected or answer.stalled or answer.workload.exists):
        doubt = as_line(" ".join(answer.notes))  # why the workload may exist all the same
        raise ServerError("UNKNOWN_ITEM", pending_text.not_found(answer, workload, namespace), doubt)
    cause_previews = [await _preview_of_cause(client, session, cause, profile) for cause in answer.causes]
    summaries = [
        _preview_lines(preview, cause.example) for preview, cause in zip(cause_previews, answer.causes, strict=True)
    ]
    if workload:
        lines = list(pending_text.of_workload(answer, summaries, workload, namespaces=not namespace))
    else:
        lines = list(pending_text.overview(answer, summaries, namespace, selector))
    data = to_json_dict(answer)
    for cause, preview in zip(data.get("causes", ()), cause_previews, strict=True):
        cause["example"] |= _preview_data(preview)
    return Explanation(lines, data, verdict_of(answer))


async def _preview_of_cause(
    client: Client, session: Session, cause: PendingCause, profile: str
) -> PreviewPreemptionResponse | None:
    """Preview the preemption for a cause's example, if the example is in a group or has the caveat about preemption."""
    plan = cause.example.plan
    is_member = bool(plan.unschedulable.group or plan.fits.group)
    if not cause.unschedulable or not (is_member or preemption_text.CAVEAT in plan.diagnosis.caveats):
        return None
    item = pb.Item(pod=cause.items[0]) if cause.kind == "Pod" else pb.Item(run=cause.items[0])
    return await previews.summary(client, session, item, profile)


async def _of_member(
    client: Client, session: Session, item: pb.Item, answer: ExplainResponse, profile: str
) -> Explanation:
    """Explain a member by the plan of its group. `answer` is the response of Explain for the member alone."""
    manifest = to_json_dict(item.manifest)
    tree = as_member(item)
    plan = await client.plan_group(tree, profile=profile)
    lines = list(group_text.paragraph(plan))
    blocked = group_text.is_blocked(plan)
    kind = "Run" if item.HasField("run") or manifest.get("kind") == "Run" else "Pod"
    name = _name(item)
    # A member that is only in the request has no UID. The Pod of a template also has another name.
    members = (member for member in group_text.members_of(plan) if member.kind == kind)
    member = next((planned for planned in members if planned.item.name == name or not planned.item.uid), None)
    if member is not None and not blocked:
        is_placed = member.HasField("candidate")
        fate = f"would go to {member.candidate.name}" if is_placed else f"would be left out: {member.message}"
        lines.append(f"This member {fate}.")
    preview = await previews.summary(client, session, tree, profile) if _lacks_capacity(plan) else None
    advice: dict[str, Any] = {}
    if isinstance(tree, PlanGroupRequest):
        lines, advice = await _with_simulated_advice(client, tree, plan, lines, profile)
    lines = _framed(lines, _preview_lines(preview, answer), answer, item)
    verdict = verdict_of(plan)
    data = (
        to_json_dict(answer)
        | {"group": to_json_dict(plan), "verdict": to_json_dict(verdict)}
        | _preview_data(preview)
        | advice
    )
    return Explanation(lines, data, verdict, answer, preview)


async def _of_group(
    client: Client, session: Session, what: groups.Named | PlanGroupRequest, profile: str
) -> Explanation:
    """Explain a group, and any workload that has yet to create members of the group."""
    try:
        plan = await groups.plan_dry_run(client, session, what, profile)
    except (BerthError, ServerError) as error:
        is_not_found = error.reason == "UNKNOWN_ITEM" or is_not_watched(error)
        if not (isinstance(what, tuple) and is_not_found):
            raise
        kind, name = what
        # A gang that labels declare does not exist before its first Pod.
        if uncreated := await _uncreated_members(client, session, name):
            return uncreated
        if kind == ANY_GROUP and "Pod" in watched_kinds(await client.server_info()):
            missing = f"there is no group {session.settings.namespace}/{name}: no Pod has a label that declares it"
            unseen = ", and this server does not watch PodGroups" if is_not_watched(error) else ""
            raise ServerError("UNKNOWN_ITEM", f"{missing}{unseen}") from None
        raise
    explanation = await _of_plan(client, session, what, plan, profile)
    if not isinstance(what, tuple):
        return explanation
    _, name = what
    uncreated = await _uncreated_members(client, session, name)
    if not uncreated:
        return explanation
    lines = [*(line for line in uncreated.lines if line not in explanation.lines), *explanation.lines]
    return replace(explanation, lines=lines, data=explanation.data | {"stalled": uncreated.data["stalled"]})


async def _uncreated_members(client: Client, session: Session, group: str) -> Explanation | None:
    """Explain the workload that has yet to create members of the group, if there is one and the caller may see it."""
    with skip_if_unavailable([], "its workload"):
        answer = await client.explain_pending(namespace=session.settings.namespace, workload=f"PodGroup/{group}")
        if answer.stalled:
            lines = [*pending_text.stalled(answer, namespaces=False), *map(as_line, answer.notes)]
            return Explanation(lines, to_json_dict(answer), verdict_of(answer))
    return None


async def _reports_of_member(client: Client, session: Session, group: str) -> tuple[list[str], dict[str, Any]]:
    """Return the lines and JSON fields of the reports on a member that is Pending although it is gated or bound."""
    with skip_if_unavailable([], "its Pods"):
        page = await client.list_pods(
            namespace=session.settings.namespace, group=group, phases=["Pending"], page_size=1
        )
        if page.pods:
            name = page.pods[0].key.name
            member = await client.explain(session.item_ref("Pod", name))
            quoted = [*item_text.cause(member, name), *item_text.reports(member, name)] if member.reports else []
            data = {field: value for field, value in to_json_dict(member).items() if field in _REPORTS}
            return [*quoted, *map(as_line, member.notes)], data
    return [], {}


async def _of_plan(
    client: Client, session: Session, what: groups.Named | PlanGroupRequest, plan: PlanGroupResponse, profile: str
) -> Explanation:
    """Word the plan of a group, and add advice.

    The advice for a group in the cluster comes from explaining a member that waits. A group without such a member gets
    what other programs report about a Pending member. The advice for manifests comes from a simulation.
    """
    preview = await previews.summary(client, session, what, profile) if _lacks_capacity(plan) else None
    lines = list(group_text.paragraph(plan))
    data = to_json_dict(plan) | _preview_data(preview)
    waiting = [member for member in group_text.members_of(plan) if not member.scheduled]
    # A member that a filter rejects has the most exact cause.
    rejected = [member for member in waiting if member.HasField("diagnosis")]
    first = next(iter(rejected or waiting), None)
    if first is not None and isinstance(what, tuple):
        # All members share one queue entry and their remedies, so any member has those of the group.
        item = session.item_ref(first.kind, first.item.name)
        member = await client.explain(item, profile=profile)
        data |= {name: value for name, value in to_json_dict(member).items() if name in _ADVICE}
        if member.cause.reason == _MEMBER_OF_GROUP:
            lines += indented(member.cause.facts)
            member.ClearField("cause")  # the group's own lines start with its message
        return Explanation(
            _framed(lines, _preview_lines(preview), member, item), data, verdict_of(plan), preview=preview
        )
    if isinstance(what, tuple):
        _, group_name = what
        reports, advice = await _reports_of_member(client, session, group_name)
        lines += reports
    else:
        lines, advice = await _with_simulated_advice(client, what, plan, lines, profile)
    return Explanation([*lines, *_preview_lines(preview)], data | advice, verdict_of(plan), preview=preview)


async def _with_simulated_advice(
    client: Client, tree: PlanGroupRequest, plan: PlanGroupResponse, lines: list[str], profile: str
) -> tuple[list[str], dict[str, Any]]:
    """Add the cause and the remedies to the lines about Pods in manifests. Return them as JSON fields too."""
    pod = next((member for member in group_text.members_of(plan) if member.kind == "Pod"), None)
    if pod is None or plan.outcome != GROUP_OUTCOME_UNSCHEDULABLE:
        return lines, {}
    simulated = await client.simulate(tree, remedies=True, profile=profile)
    result = simulated.results[0]
    cause = advice_text.cause("A member does not fit", result.cause) if result.HasField("cause") else ()
    remedies = advice_text.remedies(simulated.remedies, pod.item.namespace, "The group")
    data = {name: value for name, value in (to_json_dict(result) | to_json_dict(simulated)).items() if name in _ADVICE}
    return [*cause, *lines, *remedies], data


def _lacks_capacity(plan: PlanGroupResponse) -> bool:
    """Whether the tree, or a member beyond its minimum, does not fit."""
    is_partial = plan.outcome == GROUP_OUTCOME_FITS and plan.root.placed < plan.root.pending
    return is_partial or plan.outcome == GROUP_OUTCOME_UNSCHEDULABLE


def _framed(lines: Sequence[str], preview: Sequence[str], member: ExplainResponse, item: pb.Item) -> list[str]:
    """Put a member's cause before the group's lines, and the remedies, the preview and its status after them."""
    cause = item_text.cause(member, _name(item)) if member.HasField("cause") else ()
    advice = item_text.advice(member, _namespace(item), "The group")
    reports = item_text.reports(member, _name(item) if cause else "")
    notes = map(as_line, member.notes)
    findings = [*cause, *reports, *lines] if cause else [*lines, *reports]
    return [*findings, *advice, *preview, *notes, *item_text.status(member)]
