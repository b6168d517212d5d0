"""The checks of `berth-server doctor` on the machine where it runs: certificates, the clock and the memory limit."""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from cryptography import x509

from berth.cli.doctor.findings import Finding, State, memory_warnings
from berth.manifests.limits import problem_of, read_bytes
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from berth_server.kube.checkup import Checkup, NeededRight
from berth_server.objects.clock import SECOND
from berth_server.observability.memory import memory_limit

MAX_SKEW_SECONDS: Final = 10.0
"""The tolerated clock skew. Berth rejects heartbeats that are more than 30 s off from its own clock."""
EXPIRES_SOON_DAYS: Final = 14
"""A certificate that expires within this many days gets a warning."""
_BASE_BYTES: Final = 160 * 2**20
_BYTES_FOR_EACH_POD: Final = 11 * 2**10
"""The memory for one Pod, with its share of Nodes, volumes and controllers.

This figure and _BASE_BYTES follow from docs/reference/performance.md.
"""


def check_certificates(settings: Settings) -> Iterator[Finding]:
    """Check that the server's certificate and the clients' CA can be read, and do not expire soon."""
    if settings.tls is None:
        return
    for path in (settings.tls.certificate, settings.tls.client_ca):
        if path is not None:
            yield _check_certificate(path)


def _check_certificate(path: Path) -> Finding:
    try:
        chain = x509.load_pem_x509_certificates(read_bytes(path))
    except (OSError, ValueError) as error:
        problem = problem_of(error) if isinstance(error, OSError) else error
        return Finding("certificate", State.FAILED, f"{path}: {problem}", "Pass a PEM certificate file.")

    expires_at = min(certificate.not_valid_after_utc for certificate in chain)
    days_left = (expires_at - datetime.now(UTC)).days
    if days_left < 0:
        message = f"{path} expired on {expires_at:%Y-%m-%d}"
        return Finding("certificate", State.FAILED, message, "Renew it: clients reject it.")
    if days_left < EXPIRES_SOON_DAYS:
        message = f"{path} expires in {days_left} days"
        return Finding("certificate", State.WARNING, message, "Renew it; no restart is needed.")
    return Finding("certificate", State.OK, f"{path} is valid until {expires_at:%Y-%m-%d}")


def check_clock(local_time: int, server_time: int | None) -> Finding:
    """Compare this machine's clock with the API server's. Both times are in microseconds."""
    if server_time is None:
        return Finding("clock", State.WARNING, "the API server sends no Date header", "Compare the clocks by hand.")

    seconds_ahead = (local_time - server_time) / SECOND
    message = _describe_skew(seconds_ahead)
    if abs(seconds_ahead) <= MAX_SKEW_SECONDS:
        return Finding("clock", State.OK, message)
    return Finding("clock", State.FAILED, message, "Synchronize the clocks with NTP: Berth may reject heartbeats.")


def _describe_skew(seconds_ahead: float) -> str:
    if seconds_ahead <= 0:
        return f"{abs(seconds_ahead):.0f} s behind the API server's"
    # The Date header is truncated to whole seconds, so an equal clock seems up to 1 s ahead.
    certainly_ahead = max(0.0, seconds_ahead - 1)
    return f"{certainly_ahead:.0f} s ahead of the API server's"


async def check_memory(kinds: Kinds, checkup: Checkup) -> Iterable[Finding]:
    """Compare the limit of the container in which doctor runs with what a server would need for the cluster's Pods."""
    limit_bytes = memory_limit()
    pods = kinds.followed["Pod"]
    if not limit_bytes:
        return ()
    if pods.selector:
        return ()  # the server would watch only the Runtime Pods, so the number of all Pods says nothing
    if not await checkup.may(NeededRight("list", pods.api)):
        return ()

    pod_count = await checkup.count(pods.api)
    needed_bytes = _BASE_BYTES + pod_count * _BYTES_FOR_EACH_POD
    return memory_warnings(f"for {pod_count:,} Pods, a server in this container needs about", needed_bytes, limit_bytes)
