"""Serves gRPC reflection, with the comments of the proto files, so that `grpcurl describe` explains the API."""

from collections.abc import AsyncIterator, Mapping, Sequence
from functools import cache
from importlib import resources
from typing import Any, Final

import grpc
import grpc.aio
from google.protobuf import descriptor_pool
from google.protobuf.descriptor import FileDescriptor
from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet, SourceCodeInfo
from grpc_reflection.v1alpha import reflection, reflection_pb2, reflection_pb2_grpc

SERVICE_NAME: Final[str] = reflection.SERVICE_NAME
_V1: Final = "grpc.reflection.v1.ServerReflection"


def add_reflection(server: grpc.aio.Server, services: Sequence[str]) -> None:
    """Serve reflection as both v1alpha and v1. One handler serves both, because their wire format is the same.

    With it, grpcurl needs no proto files. It lists only the `services` that clients may call.
    """
    servicer: Any = _CommentingServicer(services)
    reflection_pb2_grpc.add_ServerReflectionServicer_to_server(servicer, server)
    handler = grpc.stream_stream_rpc_method_handler(
        servicer.ServerReflectionInfo,
        request_deserializer=reflection_pb2.ServerReflectionRequest.FromString,
        response_serializer=reflection_pb2.ServerReflectionResponse.SerializeToString,
    )
    methods = {"ServerReflectionInfo": handler}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(_V1, methods),))


class _CommentingServicer:
    """Wraps gRPC's servicer, which reads the generated code. protoc leaves the comments out of that code."""

    def __init__(self, services: Sequence[str]) -> None:
        pool: Any = _Pool()
        self._servicer: Any = reflection.aio.ReflectionServicer(services, pool)

    async def ServerReflectionInfo(self, requests: Any, context: Any) -> AsyncIterator[Any]:  # noqa: N802 -- gRPC's name
        """Yield the response to each request."""
        async for response in self._servicer.ServerReflectionInfo(requests, context):
            if response.HasField("file_descriptor_response"):
                files = response.file_descriptor_response.file_descriptor_proto
                files[:] = [_with_comments(file) for file in files]
            yield response


@cache
def _with_comments(serialized_file: bytes) -> bytes:
    file = FileDescriptorProto.FromString(serialized_file)
    if comments := _comments_by_file().get(file.name):
        file.source_code_info.CopyFrom(comments)
    return file.SerializeToString()


@cache
def _comments_by_file() -> Mapping[str, SourceCodeInfo]:
    # Take only the comments. These descriptors also have JSON names, with which grpcurl would print camelCase.
    compiled = resources.files("berth.v1").joinpath("api.binpb").read_bytes()
    return {file.name: file.source_code_info for file in FileDescriptorSet.FromString(compiled).file}


class _Pool:
    """Wraps the default descriptor pool so that symbol lookup also finds methods, which protobuf's lookup does not.

    `grpcurl describe service.Method` needs this.
    """

    def __init__(self) -> None:
        self._pool = descriptor_pool.Default()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._pool, name)

    def FindFileContainingSymbol(self, symbol: str) -> FileDescriptor:  # noqa: N802 -- protobuf's name
        """Return the file that defines a symbol or a method. Raises KeyError."""
        try:
            return self._pool.FindFileContainingSymbol(symbol)
        except KeyError:
            return self._pool.FindMethodByName(symbol).containing_service.file
