"""Builds the calls of a Drive stream, and reads the answers."""

import asyncio
from typing import Any

import grpc

from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import queue_service_pb2 as pb
from berth.v1 import resources_pb2

Stream = grpc.aio.StreamStreamCall[pb.DriveRequest, pb.DriveResponse]


def item(name: str = "train") -> resources_pb2.Item:
    """Build a reference to a Run whose UID equals its name."""
    return resources_pb2.Item(run=resources_pb2.ObjectKey(namespace="default", name=name, uid=name))


def plan(number: int, name: str = "train", **more: Any) -> pb.DriveCall:
    """Build a Plan call."""
    return pb.DriveCall(id=number, plan=placement_pb.PlanRequest(item=item(name), **more))


def done(number: int, attempt_id: str) -> pb.DriveCall:
    """Build a Done call."""
    return pb.DriveCall(id=number, done=pb.DoneRequest(attempt_id=attempt_id))


async def read(stream: Stream, count: int) -> list[pb.DriveAnswer]:
    """Read at least `count` answers."""
    answers: list[pb.DriveAnswer] = []
    async with asyncio.timeout(10):
        while len(answers) < count:
            response: Any = await stream.read()
            assert response is not grpc.aio.EOF
            answers.extend(response.answers)
    return answers
