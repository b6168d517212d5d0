"""Makes the calls behind `berth why`. For a Run or Pod in a group, the answer is the plan of the whole group.

This module imports gRPC, so verbs import it only when they are about to call a server.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from berth.cli import group_text, groups, pending_text, preemption_text, previews
from berth.cli.all_clear import all_clear
from berth.cli.failures import ServerError
from berth.cli.item_text import OTHER_SCHEDULER, headline, paragraph, status
from berth.cli.lines import as_line
from berth.cli.lookup import first_kind
from berth.cli.options import ANY_GROUP
from berth.cli.printing import fields_of
from berth.cli.session import Session
from berth.cli.table import printable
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
    answer = await session.explain(client, what, profile=profile, matrix_rows=matrix_rows)
    blocked = answer.plan.HasField("unschedulable")
    alone = answer.plan.unschedulable if blocked else answer.plan.fits
    is_refused = answer.verdict.code == pb.VERDICT_CODE_REFUSED
    is_member = answer.verdict.code == pb.VERDICT_CODE_WITH_GROUP or (alone.group and not is_refused)
    if is_member and not alone.HasField("reservation"):
        try:
            return await _of_member(client, session, what, answer, profile)
        except BerthError as error:
            if error.reason != "INVALID_FIELD":  # the server does not watch groups, or the member cannot join one
                raise
    preview = await previews.summary(client, session, what, profile) if blocked and not is_refused else None
    lines = paragraph(answer, _summary(preview, answer))
    return Explanation(
        list(map(as_line, lines)), fields_of(answer) | _data(preview), verdict_of(answer), answer, preview
    )


def _summary(preview: PreviewPreemptionResponse | None, answer: ExplainResponse | None = None) -> list[str]:
    """Return the lines about a preview, and drop the caveat of `answer` that says that preemption is ignored."""
    if preview is None:
        return []
    if answer is not None:
        previews.drop_caveat(answer.plan.diagnosis)
    return list(preemption_text.summary(preview))


def _data(preview: PreviewPreemptionResponse | None) -> dict[str, Any]:
    return {} if preview is None else {"preemption": fields_of(preview)}


async def explained_name(client: Client, session: Session, name: str, profile: str) -> Explanation:
    """Explain the Run, else the Pod, else the group with this name. Raises ServerError UNKNOWN_ITEM."""

    async def ask(kind: str) -> Explanation:
        return await explained(
            client, session, (kind, name) if kind == ANY_GROUP else session.item(kind, name), profile
        )

    return await first_kind(client, session, name, ("Run", "Pod", ANY_GROUP), ask)


async def explained_pending(
    client: Client, session: Session, namespace: str, selector: str, workload: str, profile: str
) -> Explanation:
    """Explain all Pending items of a namespace ("" for all), or those of a workload (`Kind/name`), by cause."""
    answer = await client.explain_pending(
        namespace=namespace, label_selector=selector, workload=workload, max_names=_MAX_NAMES, profile=profile
    )
    where = f" in namespace {namespace}" if namespace else ""
    causes = pending_text.counted(len(answer.causes), "cause")
    if workload and not answer.selected:
        raise ServerError(
            "UNKNOWN_ITEM",
            f"there are no Pods of {workload}{where}. If it exists, `kubectl describe {workload.lower()}` shows why.",
        )
    if workload:
        head = f"{workload}: {answer.pending} of {pending_text.counted(answer.selected, 'Pod')} Pending"
    elif answer.pending:
        head = f"{pending_text.total(answer)} Pending{where}, {causes}"
    else:
        head = all_clear(answer, namespace, selector)
    found = [await _of_cause(client, session, cause, profile) for cause in answer.causes]
    summaries = [_summary(each, cause.example) for each, cause in zip(found, answer.causes, strict=True)]
    lines = [printable(head), *pending_text.paragraphs(answer, summaries, namespaces=not namespace)]
    data = fields_of(answer)
    for cause, preview in zip(data.get("causes", ()), found, strict=True):
        cause["example"] |= _data(preview)
    return Explanation(lines, data, verdict_of(answer))


async def _of_cause(
    client: Client, session: Session, cause: PendingCause, profile: str
) -> PreviewPreemptionResponse | None:
    """Preview the preemption for a cause's example, if its caveat or its group says that one may be possible."""
    plan = cause.example.plan
    is_member = bool(plan.unschedulable.group or plan.fits.group)
    if not cause.unschedulable or not (is_member or any(preemption_text.CAVEAT in e for e in plan.diagnosis.caveats)):
        return None
    item = pb.Item(pod=cause.items[0]) if cause.kind == "Pod" else pb.Item(run=cause.items[0])
    return await previews.summary(client, session, item, profile)


async def _of_member(
    client: Client, session: Session, item: pb.Item, answer: ExplainResponse, profile: str
) -> Explanation:
    manifest = fields_of(item.manifest)
    tree = as_member(item)
    plan = await client.plan_group(tree, profile=profile)
    lines, blocked = list(group_text.paragraph(plan)), group_text.is_blocked(plan)
    kind = "Run" if item.HasField("run") or manifest.get("kind") == "Run" else "Pod"
    name = item.pod.name or item.run.name or (manifest.get("metadata") or {}).get("name")
    # A member that is only in the request has no UID. The Pod of a template also has another name.
    members = (each for each in group_text.members_of(plan) if each.kind == kind)
    member = next((each for each in members if each.item.name == name or not each.item.uid), None)
    if member is not None and not blocked:
        is_placed = member.HasField("candidate")
        fate = f"would go to {member.candidate.name}" if is_placed else f"would be left out: {member.message}"
        lines.append(f"This member {fate}.")
    preview = await previews.summary(client, session, tree, profile) if _lacks_capacity(plan) else None
    lines = _framed([*lines, *_summary(preview, answer)], answer)
    verdict = verdict_of(plan)
    data = fields_of(answer) | {"group": fields_of(plan), "verdict": fields_of(verdict)} | _data(preview)
    return Explanation(lines, data, verdict, answer, preview)


async def _of_group(
    client: Client, session: Session, what: groups.Named | PlanGroupRequest, profile: str
) -> Explanation:
    plan = await groups.planned(client, session, what, profile)
    preview = await previews.summary(client, session, what, profile) if _lacks_capacity(plan) else None
    lines = [*group_text.paragraph(plan), *_summary(preview)]
    first = next((each for each in group_text.members_of(plan) if not each.scheduled), None)
    if first is not None and isinstance(what, tuple):
        # All members share one queue entry, so any member has the group's queue position.
        member = await session.explain(client, session.item(first.kind, first.item.name), profile=profile)
        lines = _framed(lines, member)
    return Explanation(lines, fields_of(plan) | _data(preview), verdict_of(plan))


def _lacks_capacity(plan: PlanGroupResponse) -> bool:
    """Whether the tree, or a member beyond its minimum, does not fit."""
    is_partial = plan.outcome == GROUP_OUTCOME_FITS and plan.root.placed < plan.root.pending
    return is_partial or plan.outcome == GROUP_OUTCOME_UNSCHEDULABLE


def _framed(lines: Sequence[str], member: ExplainResponse) -> list[str]:
    """Append a member's status to the group's lines. If it uses another scheduler, say so in a first line."""
    scheduler = [headline(member)] if member.reason == OTHER_SCHEDULER else []
    return [*scheduler, *lines, *status(member)]
