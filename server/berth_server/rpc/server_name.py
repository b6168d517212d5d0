"""Chooses the name by which a standby verifies the leader's certificate, which all replicas share.

A certificate can have many names. The most specific one is best, because a CA may have issued `localhost` or a short
name to others as well.
"""

from functools import lru_cache
from typing import Final

NO_NAME: Final = ""
"""Without a name, a standby cannot forward calls, and redirects them."""


@lru_cache(maxsize=1)
def best_server_name(chain: bytes) -> str:
    """Return the name that best identifies the first certificate of a PEM chain, or NO_NAME.

    DNS names come first, then IP addresses, and then the common name.
    """
    from cryptography import x509  # noqa: PLC0415 - a server without TLS need not load it

    try:
        certificate = x509.load_pem_x509_certificate(chain)
        extensions = [extension.value for extension in certificate.extensions]
    except ValueError:
        return NO_NAME  # OpenSSL accepts more certificates than this parser does

    names: list[str] = []
    for extension in extensions:
        if isinstance(extension, x509.SubjectAlternativeName):
            names += _hosts_best_first(extension.get_values_for_type(x509.DNSName))
            names += [str(address) for address in extension.get_values_for_type(x509.IPAddress)]
    common_names = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    names += [str(name.value) for name in common_names]
    return names[0] if names else NO_NAME


def _hosts_best_first(dns_names: list[str]) -> list[str]:
    # The name to verify must be a concrete host, so `*.example.com` becomes `berth.example.com`.
    hosts = [name.replace("*", "berth") for name in dns_names]
    return sorted(hosts, key=_rank_of_host)


def _rank_of_host(host: str) -> int:
    """Return a lower number for a more specific name."""
    if host.endswith(".svc"):  # the name of a Kubernetes Service
        return 0
    if "." in host:
        return 1
    if host != "localhost":
        return 2
    return 3
