"""Reads the details of an RPC's error, and builds the error of a replica that does not lead."""

from typing import Any

import grpc.aio
from google.rpc import error_details_pb2, status_pb2

from berth_server.api.errors import PlacementError, Reason


def trailers(metadata: grpc.aio.Metadata) -> dict[str, Any]:
    """Return a call's trailing metadata by key. With grpcio 1.76, `dict(metadata)` raises KeyError."""
    return dict(iter(metadata))


def details_of(error: grpc.aio.AioRpcError) -> dict[str, Any]:
    """Return the google.rpc details of an error by the name of their type."""
    status = status_pb2.Status.FromString(trailers(error.trailing_metadata())["grpc-status-details-bin"])
    assert status.code == error.code().value[0]
    assert status.message == error.details()
    found: dict[str, Any] = {}
    for packed in status.details:
        name = packed.TypeName().removeprefix("google.rpc.")
        message = getattr(error_details_pb2, name)()
        assert packed.Unpack(message)
        assert name not in found
        found[name] = message
    return found


def violations_of(error: grpc.aio.AioRpcError) -> list[tuple[str, str]]:
    """Return field and description of every violation."""
    return [(each.field, each.description) for each in details_of(error)["BadRequest"].field_violations]


def not_leader(address: str) -> PlacementError:
    """Build the error that a non-leader replica returns."""
    metadata = {"leader_address": address} if address else {}
    return PlacementError(Reason.NOT_LEADER, "this replica does not lead.", metadata=metadata)
