"""Chooses what a command talks to: a server, files, or the cluster of a kubeconfig.

The first of these rules that applies decides:

1. `--cluster kubernetes`, --kubeconfig, --as and --as-group read the cluster of a kubeconfig directly.
2. `kubectl berth`, with no server or files chosen, means the cluster of the kubeconfig. A server at the default address
   is used unless it follows another cluster, as `berth demo` does. Without a usable server, most read-only commands
   read the cluster directly.
3. At a terminal, `berth why` and `berth ui` read the cluster of the kubeconfig if nothing is chosen and no server
   listens at the default address. A script gets an error instead, so that its source never changes unnoticed.
4. Otherwise the command reads the files of --cluster, or calls the server that `settings` resolves.

There are two default addresses: 127.0.0.1:50051, and then the private socket of `berth-server serve`.
"""

import asyncio
import os
import socket
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import click

from berth import embedded
from berth.cli.connection import settings
from berth.cli.connection.session import KUBERNETES, Kubernetes, Session
from berth.cli.failures import CliError
from berth.cli.output.table import printable
from berth.cli.output.terminal import Progress

_PROBE_SECONDS: Final = 0.5
_UNKNOWN_CLUSTER: Final = "does not say which cluster it follows"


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
    falls_back_at_terminal: bool = False
    """True for the commands `why` and `ui`."""

    def session(
        self, environment: Mapping[str, str], timeout: float, *, is_plugin: bool, may_fall_back: bool, everywhere: bool
    ) -> Session:
        """Return the command's session. Raises UsageError and CliError.

        The four branches are the four rules at the top of this module. `is_plugin` is True for `kubectl berth`.
        `may_fall_back` says that the command can read the cluster directly if there is no usable server. `everywhere`
        says that it covers all namespaces.
        """
        if flag := self._flag_for_direct_read():
            source = self._direct_source(flag, everywhere=everywhere)
            return self._kubeconfig_session(source, environment, timeout)

        if is_plugin and not self._has_chosen_source(environment):
            fallback = self._fallback_source(environment, timeout, may_fall_back=may_fall_back, everywhere=everywhere)
            if fallback is not None:
                return self._kubeconfig_session(fallback, environment, timeout)

        if self.falls_back_at_terminal and _is_at_terminal() and self._has_only_kubeconfig(environment):
            source = Kubernetes(everywhere=everywhere, is_fallback=True)
            session = self._kubeconfig_session(source, environment, timeout)
            click.echo(f"note: no Berth server answers at {settings.DEFAULT_SERVER}; using your kubeconfig", err=True)
            return session

        return self._server_or_files_session(environment, timeout)

    def _has_only_kubeconfig(self, environment: Mapping[str, str]) -> bool:
        """Whether a kubeconfig exists, while nothing is chosen and no server listens at the default address."""
        if self.context or self._has_chosen_source(environment):
            return False
        return _has_kubeconfig(environment) and not _local_server(environment)

    def _has_chosen_source(self, environment: Mapping[str, str]) -> bool:
        """Whether the user has chosen a cluster or a server, by an option, a variable or the configuration file."""
        return bool(self.cluster or self.server or settings.has_configured_server(environment, self.context))

    def _flag_for_direct_read(self) -> str | None:
        """Return the flag that asks to read the cluster of a kubeconfig, if there is one."""
        if self.cluster == KUBERNETES:
            return f"--cluster {KUBERNETES}"
        if self.kubeconfig:
            return "--kubeconfig"
        if self.as_user:
            return "--as"
        if self.as_groups:
            return "--as-group"
        return None

    def _direct_source(self, flag: str, *, everywhere: bool) -> Kubernetes:
        """Return the cluster that `flag` asks for. Raises UsageError if other options contradict the flag."""
        if self.cluster not in ("", KUBERNETES):
            raise click.UsageError(f"{flag} goes with --cluster {KUBERNETES}, not with files")
        if self.server:
            raise click.UsageError(f"{flag} reads the cluster without a server: leave out --server")
        if self.as_groups and not self.as_user:
            raise click.UsageError("--as-group needs --as")
        return Kubernetes(
            self.kubeconfig, self.context or "", everywhere, as_user=self.as_user, as_groups=self.as_groups
        )

    def _fallback_source(
        self, environment: Mapping[str, str], timeout: float, *, may_fall_back: bool, everywhere: bool
    ) -> Kubernetes | None:
        """Return the cluster that the kubectl plugin reads for lack of a server, or None to call the default address.

        Raises CliError if the server there follows another cluster, and the command cannot work without a server.
        """
        objection = ""  # why the server at the default address must not answer
        # A --context that Berth's configuration defines never gets here. Any other is a context of the kubeconfig, and
        # the default server is not tried for it.
        if not self.context and (server := _local_server(environment)):
            objection = _why_default_server_is_wrong(server, environment, timeout)
            if not objection:
                return None

        if may_fall_back:
            return Kubernetes(
                context=self.context or "", everywhere=everywhere, is_fallback=True, default_server_objection=objection
            )
        if objection:
            raise CliError(objection)
        return None

    def _kubeconfig_session(self, source: Kubernetes, environment: Mapping[str, str], timeout: float) -> Session:
        context_namespace = "" if self.is_version else _context_namespace(source)
        chosen_namespace = self.namespace or environment.get("BERTH_NAMESPACE")
        namespace = chosen_namespace or context_namespace or settings.DEFAULT_NAMESPACE
        resolved = settings.Settings(server=settings.DEFAULT_SERVER, namespace=namespace)
        return Session(resolved, timeout, cluster=KUBERNETES, kubernetes=source)

    def _server_or_files_session(self, environment: Mapping[str, str], timeout: float) -> Session:
        is_chosen = self._has_chosen_source(environment)
        server = self.server if is_chosen or self.context else _local_server(environment)
        resolved = settings.settings_from(environment, {"server": server, "namespace": self.namespace}, self.context)
        finds_no_server = self.is_version and not is_chosen and not server
        return Session(resolved, timeout, self.cluster, finds_no_server=finds_no_server)


def _why_default_server_is_wrong(server: str, environment: Mapping[str, str], timeout: float) -> str:
    """Ask the server at the default address which cluster it follows, and compare that with the kubeconfig's.

    Return why the server must not answer for the kubeconfig, or an empty string if it may.
    """
    if not _has_kubeconfig(environment):
        return ""  # no other cluster can be meant

    local = settings.settings_from(environment, {"server": server}, context=None)
    try:
        cluster = Session(local, timeout, is_quiet=True).call(lambda client: client.server_info()).cluster
    except CliError:
        return _format_objection(local.server, _UNKNOWN_CLUSTER)

    # A server that has read its cluster from files names no API server.
    if cluster.api_server and _may_be_cluster_of_kubeconfig(cluster.api_server, cluster.uid):
        return ""
    cluster_name = printable(cluster.api_server or cluster.name)
    return _format_objection(local.server, f"serves {cluster_name}" if cluster_name else _UNKNOWN_CLUSTER)


def _is_at_terminal() -> bool:
    return sys.stdout.isatty()


def _has_kubeconfig(environment: Mapping[str, str]) -> bool:
    home = environment.get("HOME") or environment.get("USERPROFILE", "")  # Windows has only the second
    default_file = Path(home, ".kube", "config")
    files = environment.get("KUBECONFIG") or str(default_file)
    return any(Path(file).is_file() for file in files.split(os.pathsep))


def _may_be_cluster_of_kubeconfig(api_server: str, uid: str) -> bool:
    try:
        # The two empty strings mean the kubeconfig and the context that kubectl would use.
        return asyncio.run(embedded.is_cluster_of("", "", api_server=api_server, uid=uid))
    except embedded.EmbeddedError:
        # The comparison needs the package berth_server. So does a direct read, which leaves only this server to ask.
        return True


def _format_objection(address: str, what_it_serves: str) -> str:
    return (
        f"the cluster of your kubeconfig has no known Berth server. The one on {address} {what_it_serves};"
        f" to use it anyway, add --server {address}"
    )


def _context_namespace(source: Kubernetes) -> str:
    """Return the namespace of the kubeconfig's context. Raises CliError if the kubeconfig cannot be read."""
    try:
        with Progress("reading the kubeconfig"), _without_system_cas():
            return embedded.context_namespace(source.kubeconfig, source.context)
    except embedded.EmbeddedError as error:
        lead = "found no Berth server, and cannot read the cluster directly: " if source.is_fallback else ""
        raise CliError(lead + printable(str(error))) from None


@contextmanager
def _without_system_cas() -> Iterator[None]:
    """Hide the system's file of CAs during the first import of aiohttp, which would parse it twice.

    That takes a tenth of a short command's time, for two TLS contexts that Berth never uses. The block must not
    connect.
    """
    if "aiohttp" in sys.modules:
        yield
        return
    original = os.environ.get("SSL_CERT_FILE")
    os.environ["SSL_CERT_FILE"] = os.devnull
    try:
        yield
    finally:
        if original is None:
            del os.environ["SSL_CERT_FILE"]
        else:
            os.environ["SSL_CERT_FILE"] = original


def _local_server(environment: Mapping[str, str]) -> str:
    """Return the default address that accepts connections, or "". A socket fails at once, while gRPC takes a second."""
    host, _, port = settings.DEFAULT_SERVER.rpartition(":")
    with suppress(OSError), socket.create_connection((host, int(port)), _PROBE_SECONDS):
        return settings.DEFAULT_SERVER

    path = Path(environment.get("HOME", ""), ".berth", "berth.sock")  # where `serve` listens on a live cluster
    with suppress(OSError):
        if path.is_socket():
            with socket.socket(socket.AF_UNIX) as probe:
                probe.settimeout(_PROBE_SECONDS)
                probe.connect(str(path))
            return f"unix://{path.absolute()}"
    return ""
