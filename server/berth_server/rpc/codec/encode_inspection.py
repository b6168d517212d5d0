"""Encodes the results of InspectionService's list calls and of GetServerInfo."""

from typing import Final

from berth.v1 import inspection_service_pb2 as inspection_pb
from berth.v1 import resources_pb2 as pb
from berth_server.api import results
from berth_server.api.server_info import ServerInfo
from berth_server.rpc.codec.encode import int32, put_candidate, put_reservation
from berth_server.rpc.codec.times import put_instant, put_span

_MAX_AMOUNT: Final = 2**62  # capacity and use saturate here
_PENDING_STATE: Final = {
    results.PendingState.ACTIVE: inspection_pb.PENDING_STATE_ACTIVE,
    results.PendingState.BACKOFF: inspection_pb.PENDING_STATE_BACKOFF,
    results.PendingState.UNSCHEDULABLE: inspection_pb.PENDING_STATE_UNSCHEDULABLE,
    results.PendingState.IN_FLIGHT: inspection_pb.PENDING_STATE_IN_FLIGHT,
    results.PendingState.RETRY_DELAY: inspection_pb.PENDING_STATE_RETRY_DELAY,
    results.PendingState.OTHER_SCHEDULER: inspection_pb.PENDING_STATE_OTHER_SCHEDULER,
    results.PendingState.NOT_QUEUED: inspection_pb.PENDING_STATE_NOT_QUEUED,
}


def runs_response(page: results.Page[results.ItemSummary]) -> inspection_pb.ListRunsResponse:
    """Encode a page of Runs. Each key has the observed resourceVersion, for use in a follow-up request."""
    response = inspection_pb.ListRunsResponse(next_page_token=page.next_page_token)
    for run in page.rows:
        into = response.runs.add(
            runtime=run.pool.name,
            phase=run.phase,
            requests=run.requests,
            attempt=int32(run.attempt),
            message=run.message,
            fault=run.fault,
        )
        _put_key(into.key, run)
        if run.assigned is not None:
            put_candidate(into.assigned, run.assigned)
        if run.created_at is not None:
            put_instant(into.created_at, run.created_at)
    return response


def pods_response(page: results.Page[results.ItemSummary]) -> inspection_pb.ListPodsResponse:
    """Encode a page of Pods. Each key has the observed resourceVersion, for use in a follow-up request."""
    response = inspection_pb.ListPodsResponse(next_page_token=page.next_page_token)
    for pod in page.rows:
        into = response.pods.add(
            phase=pod.phase, requests=pod.requests, priority=int32(pod.priority), message=pod.message, fault=pod.fault
        )
        _put_key(into.key, pod)
        if pod.assigned is not None:
            put_candidate(into.assigned, pod.assigned)
        if pod.created_at is not None:
            put_instant(into.created_at, pod.created_at)
    return response


def candidates_response(
    page: results.Page[results.CandidateSummary], *, with_labels: bool = False
) -> inspection_pb.ListCandidatesResponse:
    """Encode a page of Runtime Pods or Nodes."""
    response = inspection_pb.ListCandidatesResponse(next_page_token=page.next_page_token)
    for row in page.rows:
        into = response.candidates.add(
            namespace=row.pool.namespace,
            runtime=row.pool.name,
            available=not row.reason,
            reason=row.reason,
            node=row.node,
            overcommitted=row.overcommitted,
            restriction=row.restriction,
            kind=row.pool.kind,
        )
        put_candidate(into.candidate, row.candidate)
        if with_labels and row.labels:
            into.labels.update(row.labels)
        for name, (capacity, used) in row.resources.items():
            amount = into.resources[name]
            amount.capacity = min(capacity, _MAX_AMOUNT)
            amount.used = min(used, _MAX_AMOUNT)
    return response


def reservations_response(page: results.Page[results.ReservationInfo]) -> inspection_pb.ListReservationsResponse:
    """Encode a page of reservations."""
    response = inspection_pb.ListReservationsResponse(next_page_token=page.next_page_token)
    for row in page.rows:
        put_reservation(response.reservations.add(), row)
    return response


def pending_response(page: results.Page[results.PendingItem]) -> inspection_pb.ListPendingResponse:
    """Encode a page of the queue."""
    response = inspection_pb.ListPendingResponse(next_page_token=page.next_page_token)
    for row in page.rows:
        put_pending(response.items.add(), row)
    return response


def put_pending(into: inspection_pb.PendingItem, row: results.PendingItem) -> None:
    """Fill a row of the queue."""
    into.state = _PENDING_STATE[row.state]
    into.position = int32(row.position)
    into.attempts = int32(row.attempts)
    into.message = row.message
    into.kind = row.kind
    into.pool_position = int32(row.pool_position)
    into.errors = int32(row.errors)
    into.item.namespace = row.namespace
    into.item.name = row.name
    into.item.uid = row.uid
    into.reasons.extend(row.reasons)
    if row.not_before is not None:
        put_instant(into.not_before, row.not_before)
        into.backoff_left.SetInParent()
        put_span(into.backoff_left, row.backoff_left)


def server_info_response(info: ServerInfo) -> inspection_pb.GetServerInfoResponse:
    """Encode the server's identity, the state of its watches, and its profiles."""
    response = inspection_pb.GetServerInfoResponse(
        version=info.version,
        instance=info.instance,
        leader=info.leader,
        synced=info.synced,
        generation=info.generation,
        counts=info.counts,
        brake=info.brake,
    )
    for view in info.views:
        row = response.views.add(
            kind=view.kind,
            objects=view.objects,
            resource_version=str(view.version),
            undecodable=view.undecodable,
            absent=view.absent.value if view.absent else "",
            limitation=view.limitation,
        )
        row.age.SetInParent()
        put_span(row.age, view.age)
    for profile in info.profiles:
        plugins = response.profiles.add(name=profile.name).plugins
        for plugin in profile.plugins:
            plugins.add(name=plugin.name, weight=plugin.weight, arguments=plugin.arguments)
    if info.as_of is not None:
        put_instant(response.as_of, info.as_of)
    return response


def _put_key(into: pb.ObjectKey, item: results.ItemSummary) -> None:
    into.namespace = item.namespace
    into.name = item.name
    into.uid = item.uid
    into.min_resource_version = str(item.version)
