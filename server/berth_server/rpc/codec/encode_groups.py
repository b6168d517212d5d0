"""Encodes the results of group calls. Submessages are filled in place, as in `encode`."""

from typing import Final

from berth.v1 import group_service_pb2 as pb
from berth.v1 import inspection_service_pb2 as inspection_pb
from berth_server.api.group_results import (
    BindGroupResult,
    DomainResult,
    GroupOutcome,
    GroupResult,
    GroupSummary,
    MemberResult,
    NearestMiss,
    PlanGroupResult,
    ReserveGroupResult,
)
from berth_server.api.results import Failure, Page
from berth_server.rpc.codec.encode import (
    bind_response,
    int32,
    put_candidate,
    put_diagnosis,
    put_failure,
    put_reservation,
    put_snapshot,
    put_verdict,
)
from berth_server.rpc.codec.times import put_instant, put_span

_OUTCOME: Final = {
    GroupOutcome.FITS: pb.GROUP_OUTCOME_FITS,
    GroupOutcome.UNSCHEDULABLE: pb.GROUP_OUTCOME_UNSCHEDULABLE,
    GroupOutcome.UNRESOLVABLE: pb.GROUP_OUTCOME_UNRESOLVABLE,
    GroupOutcome.SCHEDULER_ERROR: pb.GROUP_OUTCOME_SCHEDULER_ERROR,
    GroupOutcome.POD_GROUP_ERROR: pb.GROUP_OUTCOME_POD_GROUP_ERROR,
    GroupOutcome.HELD: pb.GROUP_OUTCOME_HELD,
    GroupOutcome.NOT_TRIED: pb.GROUP_OUTCOME_NOT_TRIED,
    GroupOutcome.SCHEDULED: pb.GROUP_OUTCOME_SCHEDULED,
}


def plan_group_response(answer: PlanGroupResult) -> pb.PlanGroupResponse:
    """Encode the plan for a tree of groups."""
    response = pb.PlanGroupResponse(outcome=_OUTCOME[answer.outcome], reason=answer.reason, message=answer.message)
    put_snapshot(response.snapshot, answer.snapshot)
    put_verdict(response.verdict, answer.left_out or answer.verdict)
    if answer.root is not None:
        _put_group(response.root, answer.root)
    return response


def reserve_group_response(answer: ReserveGroupResult) -> pb.ReserveGroupResponse:
    """Encode the plan and its reservations."""
    response = pb.ReserveGroupResponse(plan=plan_group_response(answer.plan), held=answer.held, renewed=answer.renewed)
    for each in answer.reservations:
        put_reservation(response.reservations.add(), each)
    return response


def bind_group_response(answer: BindGroupResult) -> pb.BindGroupResponse:
    """Encode the bind result of each member."""
    response = pb.BindGroupResponse()
    for each in answer.members:
        into = response.members.add(kind=each.item.kind)
        into.item.namespace, into.item.name, into.item.uid = each.item.namespace, each.item.name, each.item.uid
        if isinstance(each.result, Failure):
            put_failure(into.failure, each.result)
            response.failed += 1
        else:
            into.bound.CopyFrom(bind_response(each.result))
    return response


def groups_response(page: Page[GroupSummary]) -> inspection_pb.ListGroupsResponse:
    """Encode a page of groups. Each key has the observed resourceVersion, for use in a follow-up request."""
    response = inspection_pb.ListGroupsResponse(next_page_token=page.next_page_token)
    for row in page.rows:
        group = row.group
        into = response.groups.add(kind=group.kind, state=f"GROUP_STATE_{row.state.name}", message=row.message)
        into.key.namespace, into.key.name, into.key.uid = group.namespace, group.name, group.uid
        into.key.min_resource_version = str(group.version)
        into.gang, into.minimum, into.priority = group.gang, int32(group.minimum), int32(group.priority)
        into.topology_key, into.parent = group.key, group.parent
        into.assigned, into.reserved, into.pending = row.assigned, row.reserved, row.pending
        if row.state_age is not None:
            put_span(into.state_age, row.state_age)
        if row.created_at is not None:
            put_instant(into.created_at, row.created_at)
    return response


def _put_group(into: pb.GroupResult, answer: GroupResult) -> None:
    group, counts = answer.group, answer.counts
    into.kind, into.namespace, into.name, into.uid = group.kind, group.namespace, group.name, group.uid
    into.outcome = _OUTCOME[answer.outcome]
    into.message, into.search = answer.message, answer.search
    into.minimum = int32(counts.minimum)
    into.scheduled, into.pending, into.placed = counts.scheduled, counts.pending, counts.placed
    into.topology_key = answer.topology_key
    into.domain = answer.domain
    _put_miss(into.nearest_miss, answer.nearest_miss)
    for domain in answer.domains:
        _put_domain(into.domains.add(), domain)
    for member in answer.members:
        _put_member(into.members.add(), member)
    for child in answer.children:
        _put_group(into.children.add(), child)


def _put_domain(into: pb.DomainResult, answer: DomainResult) -> None:
    into.value = answer.value
    into.outcome = _OUTCOME[answer.outcome]
    into.placed = answer.placed
    into.message = answer.message
    into.blocking_group = answer.blocker
    _put_miss(into.nearest_miss, answer.nearest_miss)
    if answer.score is not None:
        into.score = answer.score
    if answer.diagnosis is not None:
        put_diagnosis(into.diagnosis, answer.diagnosis)


def _put_miss(into: pb.NearestMiss, miss: NearestMiss | None) -> None:
    if miss is None:
        return
    into.message, into.domain, into.pod_group, into.members = miss.message, miss.domain, miss.pod_group, miss.members
    for lack in miss.lacks:
        into.lacks.add(resource=lack.resource, needs=lack.needs, free=lack.free)


def _put_member(into: pb.MemberResult, answer: MemberResult) -> None:
    into.kind = answer.kind
    into.item.namespace, into.item.name, into.item.uid = answer.namespace, answer.name, answer.uid
    if answer.candidate is not None:
        put_candidate(into.candidate, answer.candidate)
    into.scheduled = answer.scheduled
    into.message = answer.message
    into.caveats.extend(f"not_judged: {each}" for each in answer.caveats)
    if answer.diagnosis is not None:
        put_diagnosis(into.diagnosis, answer.diagnosis)
