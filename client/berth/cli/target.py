"""Chooses what a command talks to: a server, files, or the cluster of a kubeconfig."""

import socket
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

import click

from berth import embedded
from berth.cli import settings
from berth.cli.failures import CliError
from berth.cli.session import KUBERNETES, Kubernetes, Session
from berth.cli.table import printable
from berth.cli.terminal import Progress

_PROBE_SECONDS: Final = 0.5


@dataclass(frozen=True, slots=True)
class Target:
    """The command-line options that select the target."""

    cluster: str
    kubeconfig: str
    server: str | None
    context: str | None
    namespace: str | None

    def session(
        self, environment: Mapping[str, str], timeout: float, *, may_fall_back: bool, everywhere: bool
    ) -> Session:
        """Return the command's session. Raises UsageError and CliError.

        `may_fall_back`: read the kubeconfig's cluster if there is no server, as the kubectl plugin does.
        """
        if self.kubeconfig and self.cluster not in ("", KUBERNETES):
            raise click.UsageError(f"--kubeconfig goes with --cluster {KUBERNETES}, not with files")
        is_asked_for = self.cluster == KUBERNETES or bool(self.kubeconfig)
        if is_asked_for and self.server:
            flag = f"--cluster {KUBERNETES}" if self.cluster else "--kubeconfig"
            raise click.UsageError(f"{flag} reads the cluster without a server: leave out --server")
        if not is_asked_for and not (may_fall_back and self._has_no_server(environment)):
            given = {"server": self.server, "namespace": self.namespace}
            return Session(settings.settings_from(environment, given, self.context), timeout, self.cluster)
        source = Kubernetes(self.kubeconfig, self.context or "", everywhere, is_fallback=not is_asked_for)
        of_context = _context_namespace(source)
        namespace = self.namespace or environment.get("BERTH_NAMESPACE") or of_context or settings.DEFAULT_NAMESPACE
        return Session(settings.Settings(settings.DEFAULT_SERVER, namespace), timeout, KUBERNETES, source)

    def _has_no_server(self, environment: Mapping[str, str]) -> bool:
        if self.cluster or self.server or settings.names_server(environment, self.context):
            return False
        # A --context that Berth's configuration does not define names a kubeconfig context. In that case do not try the
        # local server, because it may serve a different cluster.
        return bool(self.context) or not _accepts(settings.DEFAULT_SERVER)


def _context_namespace(source: Kubernetes) -> str:
    try:
        with Progress("reading the kubeconfig"):
            return embedded.context_namespace(source.kubeconfig, source.context)
    except embedded.EmbeddedError as error:
        lead = "found no Berth server, and cannot read the cluster directly: " if source.is_fallback else ""
        raise CliError(lead + printable(str(error))) from None


def _accepts(address: str) -> bool:
    """Return whether `address` accepts TCP connections. A socket fails at once, while gRPC takes most of a second."""
    host, _, port = address.rpartition(":")
    try:
        socket.create_connection((host, int(port)), _PROBE_SECONDS).close()
    except OSError:
        return False
    return True
