"""Decodes the requests of InspectionService. Raises PlacementError INVALID_FIELD with all violations."""

import re
from typing import Final

from berth.v1 import inspection_service_pb2 as pb
from berth_server.api.explanation import ExplainPendingRequest, ExplainRequest
from berth_server.api.paging import DEFAULT_ROWS, ListQuery
from berth_server.objects.selectors import EVERYTHING, Operator, Requirement, Selector
from berth_server.rpc.codec import fields, parts
from berth_server.rpc.codec.manifest import POD, RUN
from berth_server.rpc.codec.violations import Violations

ListRequest = (
    pb.ListRunsRequest
    | pb.ListPodsRequest
    | pb.ListGroupsRequest
    | pb.ListCandidatesRequest
    | pb.ListReservationsRequest
    | pb.ListPendingRequest
)
_FIELD: Final = "label_selector"
_MAX_LENGTH: Final = 1024
_KEY = r"[\w./-]++"
_VALUE = r"\s*+[\w.-]*+\s*+"
_REQUIREMENT: Final = re.compile(
    rf"!\s*(?P<absent>{_KEY})|(?P<key>{_KEY})"
    rf"(?:\s*(?P<sign>==?|!=)(?P<value>{_VALUE})|\s+(?P<word>in|notin)\s*\((?P<values>{_VALUE}(?:,{_VALUE})*)\))?",
    re.ASCII,
)
"""One requirement of a label selector: `!key`, `key`, `key=value`, `key!=value`, `key in (a,b)` or `key notin (a,b)`.
"""
_COMMA_OUTSIDE_PARENTHESES: Final = re.compile(r",(?![^()]*+\))")


def explain_question(request: pb.ExplainRequest, *, deadline: float | None) -> ExplainRequest:
    """Decode an Explain."""
    check = Violations()
    question = ExplainRequest(
        item=parts.item_ref(request.item, "item", check),
        read=parts.read_options(request.read, deadline, check),
        matrix_rows=fields.row_count(request.matrix_rows, "matrix_rows", check, default=0),
    )
    return check.result_or_raise(question)


def explain_pending_request(request: pb.ExplainPendingRequest, *, deadline: float | None) -> ExplainPendingRequest:
    """Decode an ExplainPending."""
    check = Violations()
    kind, _, name = request.workload.partition("/")
    if request.workload and not (kind and name):
        check.add("workload", "must be Kind/name, such as Deployment/web")
    # These calls only check the lengths.
    fields.bounded(kind, "workload", check)
    fields.bounded(name, "workload", check)
    question = ExplainPendingRequest(
        namespace=parts.namespace_of(request.namespace, "namespace", check),
        selector=label_selector(request.label_selector, check),
        workload=request.workload,
        max_names=fields.row_count(request.max_names, "max_names", check, default=DEFAULT_ROWS),
        read=parts.read_options(request.read, deadline, check),
    )
    return check.result_or_raise(question)


def list_query(request: ListRequest, kind: str = "") -> ListQuery:
    """Decode any list call. `kind` is the default kind of item. Phases are not checked: a newer CRD may have more."""
    check = Violations()
    # Each type of list request has only some of the fields, so the optional fields are read with `getattr`.
    kind = getattr(request, "kind", "") or kind
    if kind not in ("", RUN, POD):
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
        selector=label_selector(request.label_selector, check),
        include_labels=getattr(request, "include_labels", False),
        include_unqueued=getattr(request, "include_unqueued", False),
    )
    if query.group and not query.namespace:
        check.add("group", "needs a namespace")
    return check.result_or_raise(query)


def label_selector(text: str, check: Violations) -> Selector:
    """Parse a selector as kubectl's -l takes it: `app=web,tier in (a,b),!canary`. An empty text selects everything."""
    text = fields.bounded(text.strip(), _FIELD, check, most=_MAX_LENGTH)
    if not text or len(text) > _MAX_LENGTH:  # `bounded` has recorded the violation of a long text
        return EVERYTHING
    requirements = []
    for part in _COMMA_OUTSIDE_PARENTHESES.split(text):
        match = _REQUIREMENT.fullmatch(part.strip())
        if match is None:
            check.add(_FIELD, f"{part.strip()[:64]!r} is not one of k=v, k!=v, k in (a,b), k notin (a,b), k, !k")
            return EVERYTHING
        requirements.append(_requirement(match))
    return Selector(tuple(requirements))


def _requirement(match: re.Match[str]) -> Requirement:
    if match["absent"]:
        return Requirement(match["absent"], Operator.DOES_NOT_EXIST)
    relation = match["sign"] or match["word"]  # `=`, `==` or `!=`; or `in` or `notin`
    if not relation:
        return Requirement(match["key"], Operator.EXISTS)
    values = frozenset(value.strip() for value in (match["value"] or match["values"] or "").split(","))
    return Requirement(match["key"], Operator.NOT_IN if relation in ("!=", "notin") else Operator.IN, values)
