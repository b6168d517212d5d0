"""The SDK's gRPC channel settings: retries, keepalive and the maximum response size."""

import json
import os
import re
from collections.abc import Callable, Sequence
from ipaddress import ip_address
from typing import Any, Final

import grpc
import grpc.aio

from berth.forks import check_grpc_is_usable

DEFAULT_TARGET: Final = "127.0.0.1:50051"
MAX_RESPONSE_BYTES: Final = 16 * 2**20
NAME_OVERRIDE: Final = "grpc.ssl_target_name_override"
"""The channel option that sets the name which the server's certificate must have."""

# Every call is idempotent (an item is reserved or assigned only once), so any call may be retried. Only UNAVAILABLE is
# retried, because the other codes are answers to the request.
SERVICE_CONFIG: Final = {
    "methodConfig": [
        {
            "name": [{}],  # every method
            "retryPolicy": {
                "maxAttempts": 4,
                "initialBackoff": "0.1s",
                "maxBackoff": "2s",
                "backoffMultiplier": 2,
                "retryableStatusCodes": ["UNAVAILABLE"],
            },
        }
    ]
}

KEEPALIVE: Final = (
    ("grpc.keepalive_time_ms", 11_000),
    ("grpc.keepalive_timeout_ms", 5000),
    ("grpc.http2.ping_timeout_ms", 5000),
    ("grpc.http2.max_pings_without_data", 0),  # no limit
    # A short call ends before a ping is due, so a client with only such calls would keep a dead connection.
    ("grpc.keepalive_permit_without_calls", 1),
)
"""Ends the calls to a frozen leader about when its Lease expires. A server allows one ping in 10 s."""

OPTIONS: Final = (
    ("grpc.service_config", json.dumps(SERVICE_CONFIG)),
    ("grpc.enable_retries", 1),
    ("grpc.max_receive_message_length", MAX_RESPONSE_BYTES),
    *KEEPALIVE,
    # Despite its name, this limits an attempt to connect. A frozen server accepts connections, and never answers.
    ("grpc.min_reconnect_backoff_ms", 5000),
    # By default the pause grows to two minutes, and a call would miss a server that is back.
    ("grpc.max_reconnect_backoff_ms", 2000),
    # By default a name is looked up at most every 30 s, and an upgrade can replace all replicas sooner.
    ("grpc.dns_min_time_between_resolutions_ms", 1000),
)


class ReloadingCredentials(grpc.ChannelCredentials):
    """Credentials whose source can change. gRPC sees only their first state, but a client opens a new channel."""

    def __init__(self, current: Callable[[], grpc.ChannelCredentials]) -> None:
        """`current` returns the same object until the source changes. Only its first call may raise."""
        self.current = current
        vars(self).update(vars(current()))  # so that any gRPC function accepts this object


def current_credentials(credentials: grpc.ChannelCredentials) -> grpc.ChannelCredentials:
    """Return the credentials for a new connection."""
    return credentials.current() if isinstance(credentials, ReloadingCredentials) else credentials


def host_of(target: str) -> str:
    """Return the host in `host:port` or `dns:///host:port`, without the brackets of an IPv6 address."""
    _scheme, _, address = target.rpartition("/")
    host, _, _port = address.rpartition(":")
    return (host or address).strip("[]")  # `host` is empty if there is no port


def open_channel(
    target: str = DEFAULT_TARGET,
    *,
    credentials: grpc.ChannelCredentials | None = None,
    options: Sequence[tuple[str, Any]] = (),
) -> grpc.aio.Channel:
    """Open a channel to `host:port` or `unix:///path`. `options` override the SDK's defaults.

    `credentials` enable TLS; see `grpc.ssl_channel_credentials`. A Unix socket never uses TLS. This needs a running
    event loop, and the channel connects on the first call.
    """
    check_grpc_is_usable()
    options_by_name: dict[str, Any] = dict(OPTIONS)
    if target.startswith("unix:"):
        target = re.sub(r"^unix://(?!/)", "unix:", target)  # gRPC would read the start of a relative path as a host
        # Reads take turns by connection, and on a socket the server has no address to tell connections apart.
        options_by_name["grpc.secondary_user_agent"] = f"berth-client/{os.urandom(8).hex()}"
    elif _is_this_machine(target):
        options_by_name["grpc.enable_http_proxy"] = 0  # a proxy would connect to its own machine
    options_by_name.update(options)
    all_options = list(options_by_name.items())
    if credentials is None or target.startswith("unix:"):
        return grpc.aio.insecure_channel(target, options=all_options)
    return grpc.aio.secure_channel(target, credentials, options=all_options)


def _is_this_machine(target: str) -> bool:
    host = host_of(re.sub(r"^(dns|ipv4|ipv6):", "", target)).lower().removesuffix(".")
    try:
        address = ip_address(host.removeprefix("::ffff:"))
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")
    return address.is_loopback or address.is_unspecified
