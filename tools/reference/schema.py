"""Documents RPCs, messages and enums. It runs buf to get the proto comments, which generated code omits."""

import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path
from typing import Final

from google.protobuf import descriptor_pb2 as pb

from berth_server.rpc.method_rights import RIGHTS
from tools.reference.markdown import code, table

ROOT: Final = Path(__file__).parents[2]
_PACKAGE: Final = "berth.v1"
_MESSAGE = 4
_ENUM = 5
_SERVICE = 6
_MEMBER = 2
"""Field numbers of descriptor.proto, which make up the path of a comment."""


@dataclass(frozen=True, slots=True)
class Rpc:
    """One method of a service."""

    service: str
    method: pb.MethodDescriptorProto
    comment: str


class Schema:
    """The compiled proto files."""

    def __init__(self) -> None:
        self.rpcs: list[Rpc] = []
        self._types: dict[str, tuple[str, str]] = {}
        """The comment and the table of each message and enum."""
        self._summaries: dict[str, str] = {}
        """The comment of each type, for fields that have none. Imported files come first."""
        command = [str(Path(sys.executable).parent / "buf"), "build", "--as-file-descriptor-set", "--output", "-"]
        compiled = subprocess.check_output(command, cwd=ROOT)  # noqa: S603 - a fixed command
        for file in pb.FileDescriptorSet.FromString(compiled).file:
            if file.package == _PACKAGE:
                self._add(file)

    def index(self) -> Iterator[str]:
        """Yield the list of all RPCs."""
        yield (
            "To find the right RPC, start with the table [Which call](../reference/api.md#which-call)."
            " [The gRPC API](../reference/api.md) also has the common rules and the server for the examples. See also"
            " [messages](messages.md), [reasons](reasons.md) and [metrics](metrics.md)."
        )
        for service, rpcs in groupby(self.rpcs, lambda each: each.service):
            yield f"## {service}"
            rows = [(each.method.name, each.comment.removeprefix(each.method.name).strip()) for each in rpcs]
            yield table(["RPC", "what it does"], [[f"[{name}]({name}.md)", says] for name, says in rows])

    def messages(self) -> Iterator[str]:
        """Yield every message and enum, by name."""
        for name, described in sorted(self._types.items()):
            yield from (f"## {name}", *described)

    def reference(self, rpc: Rpc) -> Iterator[str]:
        """Yield the generated part of an RPC's page."""
        method = rpc.method
        path = f"{_PACKAGE}.{rpc.service}/{rpc.method.name}"
        rights = code(*(f"{each.verb} {each.resource}" for each in RIGHTS.get(f"/{path}", ())))
        yield table(
            ["method", "[rights](../reference/security.md#rights) that it may need"], [[code(path), rights or "none"]]
        )
        for title, name, streams in (
            ("Request", method.input_type, method.client_streaming),
            ("Response", method.output_type, method.server_streaming),
        ):
            yield f"## {title} stream" if streams else f"## {title}"
            yield self._types[name.rpartition(".")[2]][1]

    def _add(self, file: pb.FileDescriptorProto) -> None:
        said = {tuple(each.path): " ".join(each.leading_comments.split()) for each in file.source_code_info.location}
        for section, names in (
            (_MESSAGE, [each.name for each in file.message_type]),
            (_ENUM, [each.name for each in file.enum_type]),
        ):
            self._summaries |= {f".{_PACKAGE}.{name}": said[section, number] for number, name in enumerate(names)}
        for number, message in enumerate(file.message_type):
            rows = [
                [
                    code(field.name),
                    _declared(field, message),
                    said[_MESSAGE, number, _MEMBER, index] or self._summaries.get(field.type_name, ""),
                ]
                for index, field in enumerate(message.field)
            ]
            fields = table(["field", "type", "description"], rows) if rows else "No fields."
            self._types[message.name] = said[_MESSAGE, number], fields
        for number, enum in enumerate(file.enum_type):
            rows = [[code(value.name), said[_ENUM, number, _MEMBER, index]] for index, value in enumerate(enum.value)]
            self._types[enum.name] = said[_ENUM, number], table(["value", "description"], rows)
        for number, service in enumerate(file.service):
            for index, method in enumerate(service.method):
                self.rpcs.append(Rpc(service.name, method, said[_SERVICE, number, _MEMBER, index]))


def _declared(field: pb.FieldDescriptorProto, message: pb.DescriptorProto) -> str:
    for nested in message.nested_type:
        if nested.options.map_entry and field.type_name.endswith(f".{nested.name}"):
            return "map of " + " to ".join(map(_type, nested.field))
    if field.proto3_optional:
        return f"optional {_type(field)}"
    if field.HasField("oneof_index"):
        return f"{_type(field)}, one of {code(message.oneof_decl[field.oneof_index].name)}"
    return f"list of {_type(field)}" if field.label == field.LABEL_REPEATED else _type(field)


def _type(field: pb.FieldDescriptorProto) -> str:
    package, _, name = field.type_name.rpartition(".")
    if package == f".{_PACKAGE}":
        return f"[{name}](messages.md#{name.lower()})"
    return name or pb.FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
