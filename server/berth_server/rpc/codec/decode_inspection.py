"""Decodes the requests of InspectionService. Raises PlacementError INVALID_FIELD with all violations."""

import re
from typing import Final

from berth.v1 import inspection_service_pb2 as pb
from berth.v1.preemption_pb2 import PreviewPreemptionRequest
from berth_server.api.explanation import ExplainPendingRequest, ExplainRequest
from berth_server.api.paging import DEFAULT_ROWS, ListQuery
from berth_server.api.preemption import PreviewRequest
from berth_server.api.requests import GroupRef, InlineGroup, ItemRef
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.selectors import EVERYTHING, Operator, Requirement, Selector
from berth_server.objects.steps import ShortSteps
from berth_server.rpc.codec import fields, parts
from berth_server.rpc.codec.fields import Violations
from berth_server.rpc.codec.inline_group import inline_group
from berth_server.rpc.codec.manifest import POD, RUN

ListRequest = (
    pb.ListRunsRequest
    | pb.ListPodsRequest
    | pb.ListGroupsRequest
    | pb.ListCandidatesRequest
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
        selector=parse_label_selector(request.label_selector, check),
        include_labels=getattr(request, "include_labels", False),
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
    match request.WhichOneof("what"):
        case "pod_group":
            return parts.group_ref(POD_GROUP, request.pod_group, "pod_group", check)
        case "composite_pod_group":
            return parts.group_ref(COMPOSITE_POD_GROUP, request.composite_pod_group, "composite_pod_group", check)
        case "inline_group":
            return await inline_group(request.inline_group, "inline_group", check, pause)
        case _:
            return parts.item_ref(request.item, "item", check)


_FIELD: Final = "label_selector"
_MAX_LENGTH: Final = 1024
_MAX_QUOTED_LENGTH: Final = 64

# `++` and `*+` are possessive: they never backtrack, so a malformed selector cannot make matching slow.
_KEY: Final = r"(?P<key>[\w./-]++)"
_VALUE: Final = r"\s*+[\w.-]*+\s*+"
_EXISTS: Final = re.compile(_KEY, re.ASCII)
_DOES_NOT_EXIST: Final = re.compile(rf"!\s*{_KEY}", re.ASCII)
_EQUALITY: Final = re.compile(rf"{_KEY}\s*(?P<operator>==?|!=)(?P<values>{_VALUE})", re.ASCII)
"""Matches `key=value`, `key==value` and `key!=value`."""
_MEMBERSHIP: Final = re.compile(rf"{_KEY}\s+(?P<operator>in|notin)\s*\((?P<values>{_VALUE}(?:,{_VALUE})*)\)", re.ASCII)
"""Matches `key in (a,b)` and `key notin (a,b)`."""
_COMMA_OUTSIDE_PARENTHESES: Final = re.compile(r",(?![^()]*+\))")


def parse_label_selector(text: str, check: Violations) -> Selector:
    """Parse a request's selector. An empty text selects everything, and so does the placeholder for an invalid one.

    The syntax is that of kubectl's -l, such as `app=web,tier in (a,b),!canary`.
    """
    selector = fields.bounded(text.strip(), _FIELD, check, most=_MAX_LENGTH)
    if not selector or len(selector) > _MAX_LENGTH:  # `bounded` has recorded the violation of a long text
        return EVERYTHING

    requirements = []
    for part in _COMMA_OUTSIDE_PARENTHESES.split(selector):
        requirement = _parse_requirement(part.strip())
        if requirement is None:
            quoted = part.strip()[:_MAX_QUOTED_LENGTH]
            check.add(_FIELD, f"{quoted!r} is not one of k=v, k!=v, k in (a,b), k notin (a,b), k, !k")
            return EVERYTHING
        requirements.append(requirement)
    return Selector(tuple(requirements))


def _parse_requirement(text: str) -> Requirement | None:
    """Parse one requirement, or return None if it is malformed."""
    if _EXISTS.fullmatch(text):
        return Requirement(text, Operator.EXISTS)

    negation = _DOES_NOT_EXIST.fullmatch(text)
    if negation is not None:
        return Requirement(negation["key"], Operator.DOES_NOT_EXIST)

    comparison = _EQUALITY.fullmatch(text) or _MEMBERSHIP.fullmatch(text)
    if comparison is None:
        return None
    operator = Operator.NOT_IN if comparison["operator"] in ("!=", "notin") else Operator.IN
    values = frozenset(value.strip() for value in comparison["values"].split(","))
    return Requirement(comparison["key"], operator, values)
