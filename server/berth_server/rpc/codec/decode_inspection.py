"""Decodes the requests of InspectionService. Raises PlacementError INVALID_FIELD with all violations."""

from typing import Final, NamedTuple

from berth.v1 import inspection_service_pb2 as pb
from berth_server.api.explanation import ExplainPendingRequest, ExplainRequest
from berth_server.objects.selectors import Selector
from berth_server.rpc.codec import fields, parts
from berth_server.rpc.codec.label_selector import label_selector
from berth_server.rpc.codec.manifest import POD, RUN
from berth_server.rpc.codec.violations import Violations

DEFAULT_ROWS: Final = 100


class ItemsPage(NamedTuple):
    """The arguments of `Inspection.list_items`."""

    kind: str
    namespace: str
    phases: tuple[str, ...]
    names: tuple[str, ...]
    page_size: int
    page_token: str
    selector: Selector


class GroupsPage(NamedTuple):
    """The arguments of `Inspection.list_groups`."""

    namespace: str
    names: tuple[str, ...]
    page_size: int
    page_token: str
    selector: Selector


class CandidatesPage(NamedTuple):
    """The arguments of `Inspection.list_candidates`."""

    kind: str
    namespace: str
    pool: str
    names: tuple[str, ...]
    page_size: int
    page_token: str
    selector: Selector


class NamespacePage(NamedTuple):
    """The arguments of `Inspection.list_reservations` and `Inspection.list_pending`."""

    namespace: str
    page_size: int
    page_token: str
    selector: Selector


def explain_question(request: pb.ExplainRequest, *, deadline: float | None) -> ExplainRequest:
    """Decode an Explain."""
    check = Violations()
    question = ExplainRequest(
        item=parts.item_ref(request.item, "item", check),
        read=parts.read_options(request.read, deadline, check),
        matrix_rows=fields.row_count(request.matrix_rows, "matrix_rows", check, default=0),
    )
    return check.passed(question)


def explain_pending_request(request: pb.ExplainPendingRequest, *, deadline: float | None) -> ExplainPendingRequest:
    """Decode an ExplainPending."""
    check = Violations()
    kind, _, name = request.workload.partition("/")
    if request.workload and not (kind and name):
        check.add("workload", "must be Kind/name, such as Deployment/web")
    fields.bounded(kind, "workload", check)
    fields.bounded(name, "workload", check)
    question = ExplainPendingRequest(
        namespace=parts.namespace_of(request.namespace, "namespace", check),
        selector=label_selector(request.label_selector, check),
        workload=request.workload,
        max_names=fields.row_count(request.max_names, "max_names", check, default=DEFAULT_ROWS),
        read=parts.read_options(request.read, deadline, check),
    )
    return check.passed(question)


def runs_page(request: pb.ListRunsRequest) -> ItemsPage:
    """Decode a ListRuns. Phases are not checked against a list: a newer CRD may have more."""
    check = Violations()
    page = ItemsPage(
        kind=RUN,
        namespace=parts.namespace_of(request.namespace, "namespace", check),
        phases=parts.names(request.phases, "phases", check),
        names=parts.names(request.names, "names", check),
        page_size=fields.row_count(request.page_size, "page_size", check, default=DEFAULT_ROWS),
        page_token=parts.page_token(request.page_token, check),
        selector=label_selector(request.label_selector, check),
    )
    return check.passed(page)


def pods_page(request: pb.ListPodsRequest) -> ItemsPage:
    """Decode a ListPods."""
    check = Violations()
    page = ItemsPage(
        kind=POD,
        namespace=parts.namespace_of(request.namespace, "namespace", check),
        phases=parts.names(request.phases, "phases", check),
        names=parts.names(request.names, "names", check),
        page_size=fields.row_count(request.page_size, "page_size", check, default=DEFAULT_ROWS),
        page_token=parts.page_token(request.page_token, check),
        selector=label_selector(request.label_selector, check),
    )
    return check.passed(page)


def groups_page(request: pb.ListGroupsRequest) -> GroupsPage:
    """Decode a ListGroups."""
    check = Violations()
    page = GroupsPage(
        namespace=parts.namespace_of(request.namespace, "namespace", check),
        names=parts.names(request.names, "names", check),
        page_size=fields.row_count(request.page_size, "page_size", check, default=DEFAULT_ROWS),
        page_token=parts.page_token(request.page_token, check),
        selector=label_selector(request.label_selector, check),
    )
    return check.passed(page)


def candidates_page(request: pb.ListCandidatesRequest) -> CandidatesPage:
    """Decode a ListCandidates."""
    check = Violations()
    if request.kind not in ("", RUN, POD):
        check.add("kind", f"must be {RUN} or {POD}")
    page = CandidatesPage(
        kind=request.kind or RUN,
        namespace=parts.namespace_of(request.namespace, "namespace", check),
        pool=fields.bounded(request.runtime, "runtime", check),
        names=parts.names(request.names, "names", check),
        page_size=fields.row_count(request.page_size, "page_size", check, default=DEFAULT_ROWS),
        page_token=parts.page_token(request.page_token, check),
        selector=label_selector(request.label_selector, check),
    )
    return check.passed(page)


def namespace_page(request: pb.ListReservationsRequest | pb.ListPendingRequest) -> NamespacePage:
    """Decode a ListReservations or a ListPending."""
    check = Violations()
    page = NamespacePage(
        namespace=parts.namespace_of(request.namespace, "namespace", check),
        page_size=fields.row_count(request.page_size, "page_size", check, default=DEFAULT_ROWS),
        page_token=parts.page_token(request.page_token, check),
        selector=label_selector(request.label_selector, check),
    )
    return check.passed(page)
