"""Chooses what a command talks to: a server, files, or the cluster of a kubeconfig.

The first of these rules that applies decides:

1. `--cluster kubernetes`, --kubeconfig, --as and --as-group read the cluster of a kubeconfig directly.
2. `kubectl berth`, with no server or files chosen, means the cluster of the kubeconfig. A server at the default address
   is used unless it follows another cluster, as `berth demo` does. Without a usable server, most read-only commands
   read the cluster directly.
3. Otherwise the command reads the files of --cluster, or calls the server that `settings` resolves.
"""

import asyncio
import os
import socket
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import click

from berth import embedded
from berth.cli import settings
from berth.cli.failures import CliError
from berth.cli.session import KUBERNETES, Kubernetes, Session
from berth.cli.table import printable
from berth.cli.terminal import Progress

_PROBE_SECONDS: Final = 0.5
_REFUSAL: Final = (
    "the cluster of your kubeconfig has no known Berth server. The one on {address} {serves};"
    " to use it anyway, add --server {address}"
)


@dataclass(frozen=True, slots=True)
class Target:
    """The command-line options that select the target."""

    cluster: str
    kubeconfig: str
    server: str | None
    context: str | None
    namespace: str | None
    as_user: str = ""
    as_groups: tuple[str, ...] = ()
    is_version: bool = False
    """True for the command `version`, which also works without a server and without a kubeconfig."""

    def session(
        self, environment: Mapping[str, str], timeout: float, *, is_plugin: bool, may_fall_back: bool, everywhere: bool
    ) -> Session:
        """Return the command's session. Raises UsageError and CliError.

        The kubectl plugin means the cluster of the kubeconfig. If that has no server, a command that `may_fall_back`
        reads it directly.
        """
        if flag := self._direct_flag():
            return self._direct(flag, environment, timeout, everywhere=everywhere)
        if is_plugin and not self._names_source(environment):
            # A --context that Berth's configuration does not define names a kubeconfig context.
            is_listening = not self.context and _accepts(settings.DEFAULT_SERVER)
            refusal = _other_cluster(environment, timeout) if is_listening else ""
            if refusal and not may_fall_back:
                raise CliError(refusal)
            has_usable_server = is_listening and not refusal
            if may_fall_back and not has_usable_server:
                source = Kubernetes(
                    context=self.context or "", everywhere=everywhere, is_fallback=True, refusal=refusal
                )
                return self._of_kubeconfig(source, environment, timeout)
        given = {"server": self.server, "namespace": self.namespace}
        resolved = settings.settings_from(environment, given, self.context)
        finds_no_server = (
            self.is_version and not self._names_source(environment) and not _accepts(settings.DEFAULT_SERVER)
        )
        return Session(resolved, timeout, self.cluster, finds_no_server=finds_no_server)

    def _names_source(self, environment: Mapping[str, str]) -> bool:
        """Whether the user has chosen a cluster or a server, by an option, a variable or the configuration file."""
        return bool(self.cluster or self.server or settings.names_server(environment, self.context))

    def _direct_flag(self) -> str:
        """Return the flag that asks to read the cluster of a kubeconfig, if there is one."""
        flags = {
            f"--cluster {KUBERNETES}": self.cluster == KUBERNETES,
            "--kubeconfig": self.kubeconfig,
            "--as": self.as_user,
            "--as-group": self.as_groups,
        }
        return next((flag for flag, is_given in flags.items() if is_given), "")

    def _direct(self, flag: str, environment: Mapping[str, str], timeout: float, *, everywhere: bool) -> Session:
        if self.cluster not in ("", KUBERNETES):
            raise click.UsageError(f"{flag} goes with --cluster {KUBERNETES}, not with files")
        if self.server:
            raise click.UsageError(f"{flag} reads the cluster without a server: leave out --server")
        if self.as_groups and not self.as_user:
            raise click.UsageError("--as-group needs --as")
        source = Kubernetes(
            self.kubeconfig, self.context or "", everywhere, as_user=self.as_user, as_groups=self.as_groups
        )
        return self._of_kubeconfig(source, environment, timeout)

    def _of_kubeconfig(self, source: Kubernetes, environment: Mapping[str, str], timeout: float) -> Session:
        of_context = "" if self.is_version else _context_namespace(source)
        namespace = self.namespace or environment.get("BERTH_NAMESPACE") or of_context or settings.DEFAULT_NAMESPACE
        resolved = settings.Settings(server=settings.DEFAULT_SERVER, namespace=namespace)
        return Session(resolved, timeout, cluster=KUBERNETES, kubernetes=source)


def _other_cluster(environment: Mapping[str, str], timeout: float) -> str:
    """Return why the server at the default address must not answer for the kubeconfig; empty if it may."""
    files = environment.get("KUBECONFIG") or str(Path(environment.get("HOME", ""), ".kube", "config"))
    if not any(Path(file).is_file() for file in files.split(os.pathsep)):
        return ""  # without a kubeconfig, no other cluster can be meant
    local = settings.settings_from(environment, {"server": settings.DEFAULT_SERVER}, context=None)
    try:
        cluster = Session(local, timeout, is_quiet=True).call(lambda client: client.server_info()).cluster
    except CliError:
        return _REFUSAL.format(address=local.server, serves="does not say which cluster it follows")
    if cluster.api_server:  # empty for a server that has read its cluster from files
        try:
            # The two empty strings mean the kubeconfig and the context that kubectl would use.
            if asyncio.run(embedded.is_cluster_of("", "", api_server=cluster.api_server, uid=cluster.uid)):
                return ""
        except embedded.EmbeddedError:
            return ""  # without the server's package, nothing else can answer
    served = printable(cluster.api_server or cluster.name)
    serves = f"serves {served}" if served else "does not say which cluster it follows"
    return _REFUSAL.format(address=local.server, serves=serves)


def _context_namespace(source: Kubernetes) -> str:
    """Return the namespace of the kubeconfig's context. Raises CliError if the kubeconfig cannot be read."""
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
