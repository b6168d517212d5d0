"""Parses the host ports of a Pod. Two Pods that use the same host port cannot share a Node."""

from collections.abc import Iterator
from typing import Any, Final

from berth_server.kinds.pod.model.objects import Container, PodSpec
from berth_server.kinds.pod.model.spec import ANY_ADDRESS, HostPort
from berth_server.kinds.pod.model.untyped import as_list, as_mapping
from berth_server.objects.faults import Faults

INVALID_PORTS: Final = "InvalidPorts"
_NO_HOST_PORT: Final = 0
_MAX_PORT: Final = 65535


def parse_host_ports(spec: PodSpec, faults: Faults) -> tuple[HostPort, ...]:
    """Return the distinct host ports of a Pod. Malformed ports are reported to `faults`."""
    distinct_ports: dict[HostPort, None] = {}  # a set that keeps its order
    for container, container_path in _long_running_containers(spec):
        path = f"{container_path}.ports"
        for index, raw in enumerate(as_list(container.ports, path, faults)):
            port = _parse_host_port(raw, f"{path}[{index}]", faults)
            if port is not None:
                distinct_ports[port] = None
    return tuple(distinct_ports)


def _long_running_containers(spec: PodSpec) -> Iterator[tuple[Container, str]]:
    """Yield the containers and sidecars, each with its path. Other init containers exit early, and hold no port."""
    for index, container in enumerate(spec.containers or ()):
        yield container, f"spec.containers[{index}]"
    for index, container in enumerate(spec.init_containers or ()):
        if container.restart_policy == "Always":
            yield container, f"spec.initContainers[{index}]"


def _parse_host_port(raw: Any, path: str, faults: Faults) -> HostPort | None:
    """Parse one ContainerPort. Return None if it has no host port, or is malformed."""
    fields = as_mapping(raw, path, faults)

    number = fields.get("hostPort") or _NO_HOST_PORT
    if isinstance(number, bool) or not isinstance(number, int) or not 0 <= number <= _MAX_PORT:
        faults.invalid(INVALID_PORTS, f"{path}.hostPort", f"a port is a number from 1 to {_MAX_PORT}")
        return None

    address = fields.get("hostIP") or ANY_ADDRESS
    protocol = fields.get("protocol") or "TCP"
    if not isinstance(address, str) or not isinstance(protocol, str):
        faults.invalid(INVALID_PORTS, path, "hostIP and protocol must be strings")
        return None

    if number == _NO_HOST_PORT:
        return None
    return HostPort(address, protocol, number)
