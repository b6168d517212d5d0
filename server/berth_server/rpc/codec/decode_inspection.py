"""Decodes the requests of InspectionService. Raises PlacementError INVALID_FIELD with all violations."""

from berth.v1 import inspection_service_pb2 as pb
from berth.v1.preemption_pb2 import PreviewPreemptionRequest
from berth_server.api.explanation import ExplainPendingRequest, ExplainRequest
from berth_server.api.paging import DEFAULT_ROWS, ListQuery
from berth_server.api.preemption import PreviewRequest
from berth_server.api.requests import GroupRef, InlineGroup, ItemRef
from berth_server.objects.steps import ShortSteps
from berth_server.rpc.codec import fields, parts
from berth_server.rpc.codec.fields import Violations
from berth_server.rpc.codec.inline_group import inline_group
from berth_server.rpc.codec.label_selector import parse_label_selector
from berth_server.rpc.codec.manifest import POD, RUN

ListRequest = (
    pb.ListRunsRequest
    | pb.ListPodsRequest
    | pb.ListGroupsRequest
    | pb.ListCandidatesRequest
    | pb.ListRuntimesRequest
    | pb.ListReservationsRequest
    | pb.ListPendingRequest
)


def explain_request(request: pb.ExplainRequest, *, deadline: float | None) -> ExplainRequest:
    """Decode an Explain."""
    check = Violations()
    decoded = ExplainRequest(
        item=parts.item_ref(request.item, "item", check),
        read=parts.read_options(request.read, deadline, check),
        matrix_rows=fields.row_count(request.matrix_rows, "matrix_rows", check, default=0),
    )
    return check.result_or_raise(decoded)


def explain_pending_request(request: pb.ExplainPendingRequest, *, deadline: float | None) -> ExplainPendingRequest:
    """Decode an ExplainPending."""
    check = Violations()
    _check_workload(request.workload, check)
    decoded = ExplainPendingRequest(
        namespace=parts.namespace_of(request.namespace, "namespace", check),
        selector=parse_label_selector(request.label_selector, check),
        workload=request.workload,
        max_names=fields.row_count(request.max_names, "max_names", check, default=DEFAULT_ROWS),
        read=parts.read_options(request.read, deadline, check),
    )
    return check.result_or_raise(decoded)


def _check_workload(workload: str, check: Violations) -> None:
    """Validate the optional `Kind/name` of a workload."""
    if not workload:
        return
    kind, _, name = workload.partition("/")
    if not kind or not name:
        check.add("workload", "must be Kind/name, such as Deployment/web")
    # Check the length of each half.
    fields.bounded(kind, "workload", check)
    fields.bounded(name, "workload", check)


def list_query(request: ListRequest, default_kind: str = "") -> ListQuery:
    """Decode any list call. `default_kind` is the kind of item to list if the request names none.

    Phases are not checked, because a newer CRD may have more.
    """
    check = Violations()
    # Each type of list request has only some of the fields, so the optional fields are read with `getattr`.
    kind = getattr(request, "kind", "") or default_kind
    if kind and kind not in (RUN, POD):
        check.add("kind", f"must be {RUN} or {POD}")

    query = ListQuery(
        kind=kind,
        namespace=parts.namespace_of(request.namespace, "namespace", check),
        pool=fields.bounded(getattr(request, "runtime", ""), "runtime", check),
        candidate=fields.bounded(getattr(request, "candidate", ""), "candidate", check),
        group=fields.bounded(getattr(request, "group", ""), "group", check),
        phases=frozenset(parts.names(getattr(request, "phases", ()), "phases", check)),
        names=frozenset(parts.names(getattr(request, "names", ()), "names", check)),
        page_size=fields.row_count(request.page_size, "page_size", check, default=DEFAULT_ROWS),
        page_token=parts.page_token(request.page_token, check),
        selector=parse_label_selector(getattr(request, "label_selector", ""), check),
        include_labels=getattr(request, "include_labels", False),
        include_pods=getattr(request, "include_pods", False),
        include_unqueued=getattr(request, "include_unqueued", False),
    )
    if query.group and not query.namespace:
        check.add("group", "needs a namespace")
    return check.result_or_raise(query)


async def preview_request(
    request: PreviewPreemptionRequest, pause: ShortSteps, *, deadline: float | None
) -> PreviewRequest:
    """Decode a PreviewPreemption."""
    check = Violations()
    what = await _preemptor(request, check, pause)
    return check.result_or_raise(PreviewRequest(what, parts.read_options(request.read, deadline, check)))


async def _preemptor(
    request: PreviewPreemptionRequest, check: Violations, pause: ShortSteps
) -> ItemRef | GroupRef | InlineGroup:
    """Decode what is to be placed. `pause` lets other tasks run while the manifests of an inline group are decoded."""
    if request.HasField("inline_group"):
        return await inline_group(request.inline_group, "inline_group", check, pause)
    return parts.item_or_group(request, check)
