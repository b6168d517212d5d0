"""Parses listen addresses. It opens no sockets."""

import ipaddress
import re
from pathlib import Path
from typing import Final
from urllib.parse import quote, unquote

from berth_server.objects.frozen import Frozen

_TCP: Final = re.compile(r"(?:\[(?P<ipv6>[0-9A-Fa-f:.%]+)\]|(?P<host>[^\[\]:/]*)):(?P<port>[0-9]{1,5})")
_UNIX: Final = "unix://"
_MAX_PORT: Final = 65_535


class TcpAddress(Frozen):
    """A host (a name, or an address without brackets) and a port; port 0 lets the system choose."""

    host: str
    port: int

    @property
    def is_loopback(self) -> bool:
        """Whether only this machine can reach the address. The only host name that counts is `localhost`."""
        if self.host == "localhost":
            return True
        try:
            return ipaddress.ip_address(self.host).is_loopback
        except ValueError:
            return False

    @property
    def is_wildcard(self) -> bool:
        """Whether the host means all interfaces, which is not an address that a client can dial."""
        return self.host in {"0.0.0.0", "::"}  # noqa: S104 -- compared, not bound

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class UnixAddress(Frozen):
    """A unix socket, by absolute path."""

    path: Path

    def __str__(self) -> str:
        path = re.sub(r"[%?#]", lambda found: quote(found[0]), str(self.path))  # gRPC reads an address as a URI
        # After two slashes, gRPC would read a drive of Windows as a host.
        return f"unix:{path}" if self.path.drive else f"{_UNIX}{path}"


ListenAddress = TcpAddress | UnixAddress


def parse_tcp_address(text: str) -> TcpAddress:
    """Parse `host:port`. Raises ValueError that shows the expected form."""
    match = _TCP.fullmatch(text)
    if match is None or int(match["port"]) > _MAX_PORT:
        raise ValueError(f"must be host:port, such as 127.0.0.1:50051, not {text!r}")
    host = match["ipv6"] or match["host"]
    if not host:
        raise ValueError(f"must name a host before the port, such as 127.0.0.1{text} or 0.0.0.0{text}")
    return TcpAddress(host, int(match["port"]))


def parse_listen_address(text: str) -> ListenAddress:
    """Parse `host:port` or `unix:///path`. Raises ValueError that shows the expected form."""
    if not text.startswith("unix:"):
        return parse_tcp_address(text)
    path = Path(unquote(text.removeprefix(_UNIX)))  # as a client does with the same address
    if not text.startswith(_UNIX) or not path.is_absolute() or "%00" in text:
        raise ValueError(f"must be unix:// and an absolute path, such as unix:///run/berth/berth.sock, not {text!r}")
    return UnixAddress(path)
