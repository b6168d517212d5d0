"""Makes the calls behind `berth why`, and joins the responses into one `Explanation`.

- `explain_subject` is for one Pod, Run or group.
- `explain_bare_name` is for a bare name, whose kind must be found first.
- `explain_pending_items` is for a workload, or for everything that is Pending.

A member of a group is placed only with its group, so `group_explanation` explains it by the plan of the whole group.

If the subject does not fit, a further call previews whether preemption would help. The server's first answer may have a
caveat that it ignores preemption. Once there is a preview, `drop_caveat_if_previewed` removes that from the answer.

This module imports gRPC, so verbs import it only when they are about to call a server.
"""

from collections.abc import Sequence
from typing import Any, Final

from berth.cli.arguments import group_lookup
from berth.cli.arguments.lookup import try_each_kind
from berth.cli.arguments.options import ANY_GROUP
from berth.cli.connection.session import Session
from berth.cli.failures import ServerError
from berth.cli.output.lines import as_line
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
from berth.cli.why.group_explanation import explain_group_in_manifests, explain_member, explain_named_group
from berth.cli.wording import item_text, preemption_text
from berth.client import Client
from berth.errors import BerthError
from berth.v1 import resources_pb2 as pb
from berth.v1.group_service_pb2 import PlanGroupRequest
from berth.v1.inspection_service_pb2 import ExplainPendingResponse, ExplainResponse, PendingCause
from berth.v1.preemption_pb2 import PreviewPreemptionResponse

_MAX_NAMES_PER_CAUSE: Final = 1000
"""How many items and workloads a cause names. This is the most that the server allows."""
_WORKLOAD_KINDS: Final = ("Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob", "ReplicaSet")
"""The kinds of workload that a bare name may mean."""


async def explain_subject(
    client: Client,
    session: Session,
    what: pb.Item | group_lookup.Named | PlanGroupRequest,
    profile: str = "",
    *,
    matrix_rows: int = 0,
) -> Explanation:
    """Explain a Run or Pod, a group that exists in the cluster, or a group given as manifests."""
    if isinstance(what, tuple):
        return await explain_named_group(client, session, what, profile)
    if isinstance(what, PlanGroupRequest):
        return await explain_group_in_manifests(client, session, what, profile)

    answer = await client.explain(what, profile=profile, matrix_rows=matrix_rows)
    if _needs_plan_of_group(answer):
        try:
            return await explain_member(client, session, what, answer, profile)
        except BerthError as error:
            # INVALID_FIELD means that the server does not watch groups, or that the item cannot join one.
            if error.reason != "INVALID_FIELD":
                raise
    return await _explain_item_alone(client, session, what, answer, profile)


def _needs_plan_of_group(answer: ExplainResponse) -> bool:
    """Whether the item is placed only with its group, so that the plan of the whole group is the real answer."""
    is_rejected = answer.plan.HasField("unschedulable")
    own_result = answer.plan.unschedulable if is_rejected else answer.plan.fits
    if own_result.HasField("reservation"):
        return False  # the item has its place already
    if answer.verdict.code == pb.VERDICT_CODE_WITH_GROUP:
        return True
    return bool(own_result.group) and not _is_final(answer)


def _is_final(answer: ExplainResponse) -> bool:
    """Whether no further call can add anything: the API server would refuse the manifest, or the Nodes are unknown."""
    if answer.verdict.code == pb.VERDICT_CODE_REFUSED:
        return True
    # A rejected Pod has the verdict NOT_JUDGED only if the Nodes are unknown.
    return answer.plan.HasField("unschedulable") and answer.verdict.code == pb.VERDICT_CODE_NOT_JUDGED


async def _explain_item_alone(
    client: Client, session: Session, item: pb.Item, answer: ExplainResponse, profile: str
) -> Explanation:
    preview = None
    if answer.plan.HasField("unschedulable") and not _is_final(answer):
        preview = await previews.summary(client, session, item, profile)
    drop_caveat_if_previewed(answer, preview)

    paragraph = item_text.paragraph(answer, preview_lines(preview), name_of_item(item), namespace_of_item(item))
    lines = [as_line(line) for line in paragraph]
    data = to_json_dict(answer) | preview_fields(preview)
    return Explanation(lines, data, answer.verdict, answer, preview)


async def explain_bare_name(client: Client, session: Session, name: str, profile: str) -> Explanation:
    """Explain the Run, else the Pod, the group or the workload with this name. Raises ServerError UNKNOWN_ITEM."""

    async def explain_as(kind: str) -> Explanation:
        if kind in _WORKLOAD_KINDS:
            namespace = session.settings.namespace
            workload = f"{kind}/{name}"
            return await explain_pending_items(
                client, session, namespace, selector="", workload=workload, profile=profile
            )
        if kind == ANY_GROUP:
            return await explain_subject(client, session, (kind, name), profile)
        return await explain_subject(client, session, session.item_ref(kind, name), profile)

    return await try_each_kind(client, session, name, ("Run", "Pod", ANY_GROUP), explain_as, _WORKLOAD_KINDS)


async def explain_pending_items(
    client: Client, session: Session, namespace: str, selector: str, workload: str, profile: str
) -> Explanation:
    """Explain all Pending items of a namespace ("" for all), or those of a workload (`Kind/name`), by cause."""
    answer = await client.explain_pending(
        namespace=namespace, label_selector=selector, workload=workload, max_names=_MAX_NAMES_PER_CAUSE, profile=profile
    )
    if workload and not _knows_workload(answer):
        doubt = as_line(" ".join(answer.notes))  # why the workload may exist all the same
        raise ServerError("UNKNOWN_ITEM", pending_text.not_found(answer, workload, namespace), doubt)

    cause_previews = [await preview_for_cause(client, session, cause, profile) for cause in answer.causes]
    preemptions = [preview_lines(preview) for preview in cause_previews]
    if workload:
        lines = list(pending_text.of_workload(answer, preemptions, workload, all_namespaces=not namespace))
    else:
        lines = list(pending_text.overview(answer, preemptions, namespace, selector))
    return Explanation(lines, _json_with_previews(answer, cause_previews), answer.verdict)


def _knows_workload(answer: ExplainPendingResponse) -> bool:
    """Whether the server has found any sign of the workload that was asked about."""
    has_pods = answer.selected > 0
    is_short_of_pods = bool(answer.stalled)  # the server has found a workload that has yet to create Pods
    return has_pods or is_short_of_pods or answer.workload.exists or answer.workflow.exists


async def preview_for_cause(
    client: Client, session: Session, cause: PendingCause, profile: str
) -> PreviewPreemptionResponse | None:
    """Preview the preemption for the example of a cause, if it may help. The example then loses its caveat."""
    if not cause.unschedulable:
        return None
    plan = cause.example.plan
    is_member = bool(plan.unschedulable.group or plan.fits.group)
    # With this caveat the server says that it has not judged whether preemption would help.
    has_preemption_caveat = preemption_text.CAVEAT in plan.diagnosis.caveats
    if not is_member and not has_preemption_caveat:
        return None

    example_key = cause.items[0]
    example = pb.Item(pod=example_key) if cause.kind == "Pod" else pb.Item(run=example_key)
    preview = await previews.summary(client, session, example, profile)
    drop_caveat_if_previewed(cause.example, preview)
    return preview


def _json_with_previews(
    answer: ExplainPendingResponse, cause_previews: Sequence[PreviewPreemptionResponse | None]
) -> dict[str, Any]:
    data = to_json_dict(answer)
    for cause, preview in zip(data.get("causes", ()), cause_previews, strict=True):
        cause["example"] |= preview_fields(preview)
    return data
