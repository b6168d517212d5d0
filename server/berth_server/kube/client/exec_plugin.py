"""Runs the command that prints a kubeconfig user's credentials, such as `aws eks get-token`.

It is usually an exec plugin. The plugin gets an ExecCredential (client.authentication.k8s.io) in the variable
KUBERNETES_EXEC_INFO. It prints another ExecCredential, whose `status` has the credentials.
"""

import asyncio
import os
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Annotated, Any, Final

import msgspec

from berth.io_log import IO_LOG
from berth.manifests.limits import SETTINGS_LIMIT
from berth_server.kube.client.kubeconfig import Cluster, Exec, KubeconfigError

_EXTENSION: Final = "client.authentication.k8s.io/exec"
"""The name of the cluster's extension in a kubeconfig that is passed on to the plugin."""
_STDIN: Final = 0
_ZERO_TIME: Final = datetime.min.replace(tzinfo=UTC)
"""What a plugin in Go prints for an expiry that it did not set."""


class ExecStatus(msgspec.Struct, rename="camel"):
    """What a plugin returns: a token, a certificate chain with its key in PEM, or both."""

    token: str | None = None
    client_certificate_data: str | None = None
    client_key_data: str | None = None
    expiration_timestamp: Annotated[datetime, msgspec.Meta(tz=True)] | None = None

    @property
    def expires_at(self) -> datetime | None:
        """When the credentials expire; None if they do not."""
        return None if self.expiration_timestamp == _ZERO_TIME else self.expiration_timestamp


async def run_plugin(plugin: Exec, cluster: Cluster, authority: bytes | None) -> ExecStatus:
    """Run the plugin, and kill it if the caller is cancelled. Raises KubeconfigError.

    `authority`: the cluster's CA bundle in PEM. An interactive plugin reads from this process's terminal.
    """
    interactive = plugin.interactive_mode != "Never" and os.isatty(_STDIN)
    if plugin.interactive_mode == "Always" and not interactive:
        raise KubeconfigError(f"exec: {plugin.command} has interactiveMode Always: run it from a terminal")

    variables = {variable.name: variable.value for variable in plugin.env}
    variables["KUBERNETES_EXEC_INFO"] = _exec_info(plugin, cluster, authority, interactive=interactive)
    try:
        output = await run_credentials_command("exec", plugin.command, plugin.args, variables, interactive=interactive)
    except OSError as error:
        hint = " ".join(plugin.install_hint.split()) or "Install it, or correct exec.command."
        raise KubeconfigError(f"exec: cannot run {plugin.command}: {error.strerror}. {hint}") from None
    return _parse_status(plugin, output)


async def run_credentials_command(
    field: str,
    command: str,
    args: Sequence[str],
    variables: Mapping[str, str] | None = None,
    *,
    interactive: bool = False,
) -> bytes:
    """Return what the command of the kubeconfig's `field` prints. Raises OSError and KubeconfigError.

    As in kubectl, the command always shares this process's standard error, where it may ask the user to sign in.
    """
    process, output = await asyncio.get_running_loop().subprocess_exec(
        _Output,
        command,
        *args,
        env={**os.environ, **(variables or {})},
        stdin=None if interactive else DEVNULL,
        stdout=PIPE,
        stderr=None,
    )
    IO_LOG.debug("run %s for credentials", command)
    try:
        await output.done.wait()
    finally:
        process.close()  # kills the command if it still runs
        await output.exited.wait()

    if len(output.data) > SETTINGS_LIMIT:
        problem = f"printed more than the limit of {SETTINGS_LIMIT >> 20} MiB"
        raise KubeconfigError(f"{field}: {command} {problem}: check that it is the right command")
    if process.get_returncode():
        raise KubeconfigError(f"{field}: {command} ended with {process.get_returncode()}: see its standard error")
    return bytes(output.data)


class _Output(asyncio.SubprocessProtocol):
    """Collects a command's standard output. `done` is set when the command has ended or printed too much."""

    def __init__(self) -> None:
        self.data = bytearray()
        self.done = asyncio.Event()
        self.exited = asyncio.Event()

    def pipe_data_received(self, _fd: int, data: bytes) -> None:
        self.data += data
        if len(self.data) > SETTINGS_LIMIT:
            self.done.set()

    def process_exited(self) -> None:
        self.exited.set()

    def connection_lost(self, _error: Exception | None) -> None:
        self.done.set()


def _exec_info(plugin: Exec, cluster: Cluster, authority: bytes | None, *, interactive: bool) -> str:
    """Return the ExecCredential that the plugin gets as its input, in JSON."""
    spec: dict[str, Any] = {"interactive": interactive}
    if plugin.provide_cluster_info:
        spec["cluster"] = _cluster_info(cluster, authority)
    credential = {"apiVersion": plugin.api_version, "kind": "ExecCredential", "spec": spec}
    return msgspec.json.encode(credential).decode()


def _cluster_info(cluster: Cluster, authority: bytes | None) -> dict[str, Any]:
    optional_fields = {
        "tls-server-name": cluster.tls_server_name,
        "insecure-skip-tls-verify": cluster.insecure_skip_tls_verify,
        "certificate-authority-data": authority,
        "proxy-url": cluster.proxy_url,
        "disable-compression": cluster.disable_compression,
    }
    set_fields = {name: value for name, value in optional_fields.items() if value}
    return {"server": cluster.server, "config": _config_for_plugin(cluster), **set_fields}


def _config_for_plugin(cluster: Cluster) -> Any:
    for extension in cluster.extensions:
        if extension.name == _EXTENSION:
            return extension.extension
    return None


def _parse_status(plugin: Exec, output: bytes) -> ExecStatus:
    """Return the status of the ExecCredential that the plugin has printed. Raises KubeconfigError."""
    try:
        credential = msgspec.json.decode(output)
    except msgspec.DecodeError as error:
        raise KubeconfigError(f"exec: {plugin.command} did not print JSON: {error}") from None
    if not isinstance(credential, dict) or credential.get("apiVersion") != plugin.api_version:
        raise KubeconfigError(f"exec: {plugin.command} did not print a credential of {plugin.api_version}")

    try:
        status = msgspec.convert(credential.get("status") or {}, ExecStatus)
    except msgspec.ValidationError as error:
        raise KubeconfigError(f"exec: {plugin.command} printed an invalid status: {error}") from None
    if not _is_complete(status):
        raise KubeconfigError(f"exec: {plugin.command} gave neither a token nor a client certificate with its key")
    return status


def _is_complete(status: ExecStatus) -> bool:
    """Whether the status has a token or a certificate. A certificate and its key must come together."""
    has_certificate = bool(status.client_certificate_data)
    has_key = bool(status.client_key_data)
    if has_certificate or has_key:
        return has_certificate and has_key
    return bool(status.token)
