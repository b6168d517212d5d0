"""Callers of every read RPC, with requests at the server's size limits.

Any response is an answer, also that of a simulation which has run out of time.
"""

import asyncio
from collections import Counter
from typing import Final

import grpc.aio
from google.protobuf.message import Message

import berth
from berth.v1 import history_pb2, queue_service_pb2
from berth.v1 import inspection_service_pb2 as pb
from berth.v1.preemption_pb2 import PreviewPreemptionRequest
from berth_server.rpc.codec.fields import MAX_ROWS
from berth_server.rpc.method_rights import RIGHTS
from testkit.builders import Json
from testkit.rpc.largest_reads import largest_reads

_PATHS: Final = {path.rpartition("/")[2]: path for path in RIGHTS}
_PAUSE_SECONDS: Final = 1.0
PATIENCE_SECONDS: Final = 900.0


class Callers:
    """One caller for each request. All of them call at the same time."""

    def __init__(self, waiting_pod: Json) -> None:
        namespace = waiting_pod["metadata"]["namespace"]
        waiting = berth.pod(waiting_pod["metadata"]["name"], namespace=namespace)
        self.requests = largest_reads(namespace)
        for request in (
            pb.ListRunsRequest(page_size=MAX_ROWS),
            pb.ListPodsRequest(page_size=MAX_ROWS),
            pb.ListGroupsRequest(page_size=MAX_ROWS),
            pb.ListCandidatesRequest(kind="Pod", page_size=MAX_ROWS, include_labels=True),
            pb.ListRuntimesRequest(page_size=MAX_ROWS, include_pods=True),
            pb.ListReservationsRequest(page_size=MAX_ROWS),
            pb.ListPendingRequest(page_size=MAX_ROWS, include_unqueued=True),
            pb.ExplainRequest(item=waiting, matrix_rows=MAX_ROWS),
            pb.ExplainPendingRequest(max_names=MAX_ROWS),
            pb.GetServerInfoRequest(),
            PreviewPreemptionRequest(item=waiting),
            history_pb2.WatchDecisionsRequest(once=True),
            history_pb2.DumpRequest(),
            queue_service_pb2.WatchQueueStatsRequest(),
        ):
            method = type(request).__name__.removesuffix("Request")
            self.requests[method] = method, request
        self.answers = Counter[str]()

    @property
    def unanswered(self) -> list[str]:
        """The requests that have not had a whole answer yet."""
        return sorted(self.requests.keys() - self.answers.keys())

    async def run(self, address: str) -> None:
        """Call until cancelled. Raises any error other than that the server is busy."""
        options = [("grpc.max_receive_message_length", -1)]
        async with grpc.aio.insecure_channel(address, options) as channel, asyncio.TaskGroup() as callers:
            for name, (method, request) in self.requests.items():
                callers.create_task(self._repeat(channel, name, method, request))

    async def _repeat(self, channel: grpc.aio.Channel, name: str, method: str, request: Message) -> None:
        encoded = request.SerializeToString()
        while True:
            call = channel.unary_stream(_PATHS[method])(encoded, timeout=PATIENCE_SECONDS)
            try:
                async for _ in call:
                    if method == "WatchQueueStats":  # it never ends
                        call.cancel()
                        break
                self.answers[name] += 1
            except grpc.aio.AioRpcError as error:
                if error.code() is not grpc.StatusCode.RESOURCE_EXHAUSTED:
                    error.add_note(name)
                    raise
            # A caller that has had its answer calls less often, so that the long requests end too.
            await asyncio.sleep(_PAUSE_SECONDS * 4 ** self.answers[name])
