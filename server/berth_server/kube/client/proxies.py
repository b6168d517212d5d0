"""Chooses the proxy for the API server, from the kubeconfig or from HTTPS_PROXY and NO_PROXY.

It follows the rules of Go's net/http, like kubectl and unlike Python: loopback addresses never use the environment's
proxy, and NO_PROXY may contain networks (10.0.0.0/8) and ports.
"""

import os
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import Final
from urllib.parse import SplitResult, urlsplit

_SCHEMES: Final = ("http", "https")
_PORTS: Final = {"http": 80, "https": 443}


def proxy_of(server: str, configured: str | None) -> str | None:
    """Return the URL of the proxy for that server, or None.

    `configured` is the kubeconfig's `proxy-url`, to which NO_PROXY does not apply. Raises ValueError if the proxy URL
    is not a valid HTTP or HTTPS URL; the message omits the password.
    """
    target = urlsplit(server)
    proxy = configured or (_variable(f"{target.scheme}_proxy") if _proxied(target) else "")
    if not proxy:
        return None
    url = proxy if "://" in proxy else f"http://{proxy}"
    parts = urlsplit(url)
    if parts.scheme not in _SCHEMES:
        raise ValueError(f"a proxy must be http or https, and {parts.scheme}://{parts.hostname} is not")
    if not parts.hostname or _port(parts) is None:
        raise ValueError(f"the URL of the proxy {parts.hostname or ''} has no host, or an invalid port")
    return url


def _variable(name: str) -> str:
    return os.environ.get(name.upper()) or os.environ.get(name) or ""


def _port(parts: SplitResult) -> int | None:
    """Return the URL's port, or the default port of its scheme. Return None if the port is invalid."""
    with suppress(ValueError):
        return parts.port or _PORTS.get(parts.scheme)
    return None


def _proxied(target: SplitResult) -> bool:
    """Whether the environment's proxy applies to the URL: the host is not loopback, and NO_PROXY does not match."""
    host = target.hostname or ""
    address = _address(target.hostname or "")
    if host in {"", "localhost"} or (address is not None and address.is_loopback):
        return False
    entries = _variable("no_proxy").lower().split(",")
    return not any(_matches(entry.strip(), host, _port(target), address) for entry in entries)


def _matches(entry: str, host: str, port: int | None, address: IPv4Address | IPv6Address | None) -> bool:
    """Whether a NO_PROXY entry matches the host. Entries are `*`, networks, or hosts with an optional port."""
    if entry == "*":
        return True
    with suppress(ValueError):
        # An entry that is no network or IP address raises ValueError, and is matched as a host below.
        network = ip_network(entry, strict=False)
        return address is not None and address in network
    name, colon, entry_port = entry.rpartition(":")
    if not colon:
        name = entry
        entry_port = ""
    # Remove the brackets of an IPv6 address, and the star of `*.example.com`.
    name = name.strip("[]").removeprefix("*")
    if not name or (entry_port and entry_port != str(port)):
        return False
    if address is not None:
        return address == _address(name)
    # `example.com` matches itself and its subdomains, and `.example.com` only the subdomains.
    return host == name or host.endswith(name if name.startswith(".") else f".{name}")


def _address(host: str) -> IPv4Address | IPv6Address | None:
    with suppress(ValueError):
        return ip_address(host)
    return None
