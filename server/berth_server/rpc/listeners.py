"""Opens the server's ports and unix sockets, with a clear error for an address that cannot be opened.

gRPC reports only "failed to bind", and would take over a unix socket that another server is using. Each address is
therefore probed with a plain socket first. If another process takes the address between the probe and gRPC's bind, the
operator gets a generic error.
"""

import errno
import os
import socket
import stat
from collections.abc import Iterable
from typing import Final

import grpc.aio

from berth_server.config.addresses import ListenAddress, TcpAddress, UnixAddress
from berth_server.rpc.tls import Certificates

SOCKET_MODE: Final = 0o660
_PROBE_SECONDS: Final = 1.0
_MACHINE_LACKS_ADDRESS: Final = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
"""The errors for an IP address or an address family that this machine does not have."""


class ListenError(Exception):
    """The server cannot listen on an address. The message is one sentence for the operator."""


def check_addresses(addresses: Iterable[ListenAddress], *, authenticated: bool = False) -> None:
    """Probe every address before any is opened, and remove stale socket files. Raises ListenError.

    Unless the server's callers are `authenticated`, a TCP address must be a loopback address.
    """
    for address in addresses:
        if isinstance(address, UnixAddress):
            _check_unix(address)
        elif authenticated or address.is_loopback:
            _check_tcp(address)
        else:
            raise ListenError(
                f"cannot listen on {address}: without authentication only loopback addresses and unix sockets are"
                f" allowed, such as 127.0.0.1:{address.port}; for other addresses, use TLS with --tls-client-ca-file"
                " or --auth kubernetes"
            )


def open_address(
    server: grpc.aio.Server, address: ListenAddress, certificates: Certificates | None = None
) -> ListenAddress:
    """Make `server` listen on `address`, and return the address with its actual port. Raises ListenError.

    `certificates` enable TLS on TCP ports only. A unix socket is protected by its file mode.
    """
    try:
        if certificates is None or isinstance(address, UnixAddress):
            port = server.add_insecure_port(str(address))
        else:
            port = server.add_secure_port(str(address), certificates.credentials())
    except RuntimeError as error:
        raise ListenError(f"cannot listen on {address}: the system refused it") from error
    if isinstance(address, TcpAddress):
        return TcpAddress(address.host, port)
    address.path.chmod(SOCKET_MODE)  # gRPC makes it 0755
    return address


def _check_tcp(address: TcpAddress) -> None:
    """Bind briefly to each IP address of the host.

    A name such as localhost may also resolve to an address that this machine lacks, such as ::1 without IPv6. That is
    an error only if the machine lacks all of the addresses.
    """
    try:
        resolved = socket.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except OSError as error:
        raise ListenError(f"cannot listen on {address}: the host is unknown") from error

    lacking_count = 0
    for family, socket_type, protocol, _, socket_address in resolved:
        try:
            with socket.socket(family, socket_type, protocol) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind(socket_address)
        except OSError as error:
            if error.errno not in _MACHINE_LACKS_ADDRESS:
                raise _listen_error(address, error) from error
            lacking_count += 1
            if lacking_count == len(resolved):
                raise _listen_error(address, error) from error


def _check_unix(address: UnixAddress) -> None:
    if not hasattr(socket, "AF_UNIX"):
        return  # on Windows only gRPC has unix sockets, and Python cannot probe them
    _remove_dead_socket(address)
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        try:
            probe.bind(os.fspath(address.path))
        except OSError as error:
            raise _listen_error(address, error) from error
    address.path.unlink()  # the probe's bind has created the file


def _remove_dead_socket(address: UnixAddress) -> None:
    """Remove a socket file on which nobody listens. Raises ListenError if the path is in use or is not a socket."""
    path = address.path
    try:
        mode = path.lstat().st_mode
    except OSError:
        return  # it does not exist, or the probe's bind will report the bad path
    if not stat.S_ISSOCK(mode):
        raise ListenError(f"cannot listen on {address}: the path exists and is not a socket")
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.settimeout(_PROBE_SECONDS)
        try:
            probe.connect(os.fspath(path))
        except ConnectionRefusedError:
            path.unlink()
        except OSError as error:
            raise _listen_error(address, error) from error
        else:
            raise ListenError(f"cannot listen on {address}: another server is listening there")


def _listen_error(address: ListenAddress, error: OSError) -> ListenError:
    reason = (error.strerror or str(error)).lower()
    return ListenError(f"cannot listen on {address}: {reason}")
