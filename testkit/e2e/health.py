"""Asks a server process for its health, as a probe of the kubelet does."""

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

from testkit.e2e.process import DEADLINE


def check_health(channel: grpc.Channel, service: str = "") -> str:
    """Return the name of a service's health status."""
    answer = health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest(service=service), timeout=DEADLINE)
    return str(health_pb2.HealthCheckResponse.ServingStatus.Name(answer.status))
