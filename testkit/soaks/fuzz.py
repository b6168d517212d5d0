"""Fuzzes every RPC except Drive, and both ports of a server, with malformed messages, payloads and raw bytes.

`python -m testkit.soaks.fuzz INPUTS [SEED]` sends that many inputs and reports the status codes.
"""

import asyncio
import copy
import importlib
import pkgutil
import secrets
import sys
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final

import grpc
import grpc.aio
from google.protobuf.descriptor import FieldDescriptor as Field
from google.protobuf.struct_pb2 import Struct

import berth.v1
from testkit.e2e.process import Process, resident_bytes, serving
from testkit.programs.ports import free_port
from testkit.rpc.crowds import frame, greeting

DEADLINE: Final = 0.5
AT_ONCE: Final = 32
TEXTS: Final = (
    *(
        "",
        "default",
        "data",
        "web",
        "train",
        "py",
        "python-1",
        "gpu",
        "Run",
        "Pod",
        "a/b",
        "..",
        "\x00",
        "0",
        "-1",
        "1e9",
    ),
    *("é" * 40, "x" * 5000, "🚢", "%2F", "9" * 30, "{}", "runs", "10Gi", "In", "Exists", "kruntimes.io/v1alpha1"),
)
NUMBERS: Final = (0, 1, -1, 2, 10, 1000, 2**31 - 1, -(2**31), 2**32 - 1, 2**53, 2**63 - 1, -(2**63), 2**64 - 1)
REALS: Final = (0.0, -0.0, 1.5, -1.0, 1e308, float("inf"), float("-inf"), float("nan"), 2.0**53)
VALUES: Final[tuple[Any, ...]] = (
    None,
    True,
    0,
    -1,
    1.5,
    1e300,
    "",
    "x",
    {},
    [],
    [None],
    [[]],
    {"": None},
    {"x": {"x": []}},
)
"""Values of every JSON type, to substitute for valid fields."""
_POD: Final = {
    "metadata": {"name": "x", "labels": {"app": "x"}},
    "spec": {
        "containers": [{"name": "c", "resources": {"requests": {"cpu": "1"}}, "ports": [{"hostPort": 80}]}],
        "affinity": {
            "podAntiAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": [
                    {"labelSelector": {"matchLabels": {"app": "x"}}, "topologyKey": "zone"}
                ]
            }
        },
        "volumes": [
            {"name": "v", "persistentVolumeClaim": {"claimName": "c"}},
            {"name": "e", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}},
        ],
        "nodeSelector": {"disk": "ssd"},
        "tolerations": [{"key": "a", "operator": "Exists", "effect": "NoSchedule"}],
        "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}],
    },
}
_RUN: Final = {
    "kind": "Run",
    "metadata": {"name": "x", "labels": {"app": "x"}},
    "spec": {
        "runtime": "py",
        "resources": {"requests": {"gpu": "1"}},
        "affinity": {
            "runAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": [
                    {
                        "labelSelector": {"matchExpressions": [{"key": "app", "operator": "In", "values": ["x"]}]},
                        "topologyKey": "kruntimes.io/runtime-pod",
                    }
                ]
            }
        },
        "workspace": {"name": "w"},
        "retryPolicy": {"backoff": "1s"},
    },
}
_OWNER: Final = {
    "metadata": {"name": "x"},
    "spec": {"template": _POD, "volumeClaimTemplates": [{"metadata": {"name": "v"}}]},
}
_SCHEDULING: Final = {
    "schedulingPolicy": {"gang": {"minCount": 2, "minGroupCount": 1}},
    "schedulingConstraints": {"topology": [{"key": "zone"}]},
}
MANIFESTS: Final[tuple[dict[str, Any], ...]] = (
    _RUN,
    {"kind": "Pod", **_POD},
    *({"kind": kind, **_OWNER} for kind in ("Deployment", "StatefulSet", "DaemonSet", "Job")),
    *({"kind": kind, "metadata": {"name": "x"}, "spec": _SCHEDULING} for kind in ("PodGroup", "CompositePodGroup")),
    {"kind": "Job", "metadata": {"name": "x"}, "spec": {"template": _POD, "parallelism": 2, "scheduling": _SCHEDULING}},
)
BAD: Final = frozenset({"INTERNAL", "UNKNOWN", "DATA_LOSS"})


def methods() -> dict[str, Any]:
    """Return the request class of each berth.v1 method that is not client-streaming, by method path."""
    found = {}
    for each in pkgutil.iter_modules(berth.v1.__path__):
        if each.name.endswith("_pb2"):
            for service in importlib.import_module(f"berth.v1.{each.name}").DESCRIPTOR.services_by_name.values():
                for method in service.methods:
                    if not method.client_streaming:
                        found[f"/{service.full_name}/{method.name}"] = method.input_type._concrete_class
    return found


class Fuzzer:
    """Generates inputs, deterministically from a seed."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)

    def payload(self, make: Any) -> bytes:
        """Return a serialized random message, sometimes with corrupted bytes, or only random bytes."""
        chance = self.random.random()
        if chance < 0.1:
            return self.random.randbytes(self.random.choice((0, 1, 7, 100, 5000)))
        raw = bytearray(self.message(make()).SerializeToString())
        if chance < 0.4 and raw:
            for _ in range(self.random.randint(1, 4)):
                raw[self.random.randrange(len(raw))] = self.random.randrange(256)
        return bytes(raw)

    def message(self, into: Any, depth: int = 0) -> Any:
        """Fill some of the fields of a message."""
        if isinstance(into, Struct):
            into.update(self.manifest())
            return into
        for each in into.DESCRIPTOR.fields:
            if self.random.random() < (0.75 if depth else 0.9):
                self._fill(into, each, depth)
        return into

    def manifest(self) -> dict[str, Any]:
        """Return a manifest with up to three parts replaced by arbitrary values."""
        whole: dict[str, Any] = copy.deepcopy(self.random.choice(MANIFESTS))
        for _ in range(self.random.randint(0, 3)):
            self._change(whole)
        return whole

    def _change(self, node: Any) -> None:
        while node and isinstance(node, (dict, list)):
            key: Any = self.random.choice(list(node) if isinstance(node, dict) else range(len(node)))
            if not isinstance(node[key], (dict, list)) or self.random.random() < 0.25:
                node[key] = self._value()
                return
            node = node[key]

    def _value(self) -> Any:
        return copy.deepcopy(self.random.choice((*VALUES, self.random.choice(TEXTS))))

    def _fill(self, into: Any, each: Any, depth: int) -> None:
        with suppress(ValueError, TypeError):  # the value is out of range for the field's type
            if each.message_type is not None:
                if each.message_type.GetOptions().map_entry or depth > 6:
                    return
                part = getattr(into, each.name)
                self.message(part.add() if each.is_repeated else part, depth + 1)
            elif each.is_repeated:
                getattr(into, each.name).append(self._scalar(each))
            else:
                setattr(into, each.name, self._scalar(each))

    def _scalar(self, each: Any) -> Any:
        match each.cpp_type:
            case Field.CPPTYPE_STRING:
                text = self.random.choice(TEXTS)
                return text.encode() if each.type == Field.TYPE_BYTES else text
            case Field.CPPTYPE_BOOL:
                return self.random.random() < 0.5
            case Field.CPPTYPE_DOUBLE | Field.CPPTYPE_FLOAT:
                return self.random.choice(REALS)
            case Field.CPPTYPE_ENUM:
                return self.random.choice((0, 1, 2, 99))
            case _:
                return self.random.choice(NUMBERS)

    def noise(self) -> bytes:
        """Return input that is not a gRPC call: random bytes or random HTTP/2 frames."""
        if self.random.random() < 0.3:
            return self.random.randbytes(self.random.choice((1, 24, 1000)))
        frames = (
            frame(self.random.randrange(12), self.random.randrange(256), self.random.randrange(8), self._some())
            for _ in range(self.random.randint(1, 5))
        )
        return greeting() + b"".join(frames)

    def _some(self) -> bytes:
        return self.random.randbytes(self.random.randrange(64))


@dataclass
class Result:
    """Status code counts, the bad responses, and the server's memory in bytes after a third and after all inputs."""

    codes: Counter[str] = field(default_factory=Counter)
    bad: list[str] = field(default_factory=list)
    before: int = 0
    after: int = 0


@contextmanager
def with_two_ports() -> Iterator[Process]:
    """Serve the quickstart cluster with a separate health port. `listen` has both addresses."""
    health = f"127.0.0.1:{free_port()}"
    with serving("--driver", "off", "--log-format", "json", "--health-listen", health) as (server, _):
        server.listen.append(health)
        yield server


async def fuzz(server: Process, inputs: int, seed: int) -> Result:
    """Send `inputs` inputs, one in ten as noise to either port. Then check that the server is still healthy."""
    fuzzer, result, requests = Fuzzer(seed), Result(), list(methods().items())
    ports = [int(each.rpartition(":")[2]) for each in server.listen]
    room = asyncio.Semaphore(AT_ONCE)
    options = [("grpc.enable_retries", 0), ("grpc.max_receive_message_length", -1)]
    async with _channels(server.listen, options) as channels:

        async def one(number: int) -> None:
            async with room:
                if number % 10 == 9:
                    await _make_noise(fuzzer.random.choice(ports), fuzzer.noise())
                    return
                path, make = fuzzer.random.choice(requests)
                payload = fuzzer.payload(make)
                # The health port serves little that could break, so it gets one input in a hundred.
                channel = channels[number % 100 == 0]
                code = await _call(channel, path, payload)
                result.codes[code] += 1
                if code in BAD:
                    result.bad.append(f"{code} {path} {payload.hex()[:400]}")

        for begin in range(0, inputs, 1000):
            await asyncio.gather(*(one(number) for number in range(begin, min(begin + 1000, inputs))))
            if begin <= inputs // 3:
                result.before = resident_bytes(server.popen.pid)
        result.after = resident_bytes(server.popen.pid)
        health = await _call(channels[-1], "/grpc.health.v1.Health/Check", b"")
        assert health == "OK", health
    return result


@asynccontextmanager
async def _channels(targets: list[str], options: Any) -> AsyncIterator[list[grpc.aio.Channel]]:
    channels = [grpc.aio.insecure_channel(each, options=options) for each in targets]
    try:
        yield channels
    finally:
        for each in channels:
            await each.close()


async def _call(channel: grpc.aio.Channel, path: str, payload: bytes) -> str:
    try:
        call: Any = channel.unary_stream(path)  # identical on the wire to a unary call, and also drains streams
        async for _ in call(payload, timeout=DEADLINE):
            pass
    except grpc.aio.AioRpcError as error:
        return error.code().name
    return "OK"


async def _make_noise(port: int, noise: bytes) -> None:
    with suppress(OSError, TimeoutError):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(noise)
        if secrets.randbelow(2):
            await asyncio.wait_for(reader.read(100), 0.05)
        writer.close()
        await writer.wait_closed()


def main() -> None:
    """Run the fuzzer with the count and seed from the command line."""
    inputs = int(sys.argv[1])
    seed = int(sys.argv[2]) if len(sys.argv) > 2 else secrets.randbelow(2**32)
    print(f"seed {seed}")
    with with_two_ports() as server:
        result = asyncio.run(fuzz(server, inputs, seed))
    print("\n".join([f"{code:<20} {count}" for code, count in result.codes.most_common()]))
    print(f"memory {result.before / 2**20:.0f} MiB after a third, {result.after / 2**20:.0f} MiB at the end")
    print("\n".join(result.bad[:20]))
    sys.exit(bool(result.bad))


if __name__ == "__main__":
    main()
