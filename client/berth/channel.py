"""The SDK's gRPC channel settings: retries, keepalive and the maximum response size."""

import json
from collections.abc import Sequence
from typing import Any, Final

import grpc
import grpc.aio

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
)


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
    options_by_name: dict[str, Any] = dict(OPTIONS)
    options_by_name.update(options)
    all_options = list(options_by_name.items())
    if credentials is None or target.startswith("unix:"):
        return grpc.aio.insecure_channel(target, options=all_options)
    return grpc.aio.secure_channel(target, credentials, options=all_options)
