"""Runs the exec plugin of a kubeconfig user (ExecCredential of client.authentication.k8s.io)."""

import asyncio
import os
from asyncio.subprocess import DEVNULL, PIPE
from datetime import datetime
from typing import Annotated, Any, Final

import msgspec

from berth_server.kube.client.kubeconfig import Cluster, Exec, KubeconfigError

_EXTENSION: Final = "client.authentication.k8s.io/exec"


class ExecStatus(msgspec.Struct, rename="camel"):
    """What a plugin returns: a token, a certificate chain with its key in PEM, or both."""

    token: str | None = None
    client_certificate_data: str | None = None
    client_key_data: str | None = None
    expiration_timestamp: Annotated[datetime, msgspec.Meta(tz=True)] | None = None


async def run_plugin(plugin: Exec, cluster: Cluster, authority: bytes | None) -> ExecStatus:
    """Run the plugin, and kill it if the caller is cancelled. Raises KubeconfigError.

    `authority`: the cluster's CA bundle in PEM. An interactive plugin prompts on this process's terminal.
    """
    interactive = plugin.interactive_mode != "Never" and os.isatty(0)
    if plugin.interactive_mode == "Always" and not interactive:
        raise KubeconfigError(f"exec: {plugin.command} has interactiveMode Always: run it from a terminal")
    spec: dict[str, Any] = {"interactive": interactive}
    if plugin.provide_cluster_info:
        spec["cluster"] = _cluster_info(cluster, authority)
    info = msgspec.json.encode({"apiVersion": plugin.api_version, "kind": "ExecCredential", "spec": spec})
    try:
        process = await asyncio.create_subprocess_exec(
            plugin.command,
            *plugin.args,
            env={**os.environ, **{each.name: each.value for each in plugin.env}, "KUBERNETES_EXEC_INFO": info.decode()},
            stdin=None if interactive else DEVNULL,
            stdout=PIPE,
            stderr=None if interactive else PIPE,
        )
    except OSError as error:
        hint = " ".join(plugin.install_hint.split()) or "Install it, or correct exec.command."
        raise KubeconfigError(f"exec: cannot run {plugin.command}: {error.strerror}. {hint}") from None
    try:
        output, errors = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
    if process.returncode:
        message = f": {errors.decode(errors='replace').strip()}" if errors else ""
        raise KubeconfigError(f"exec: {plugin.command} ended with {process.returncode}{message}")
    return _status(plugin, output)


def _cluster_info(cluster: Cluster, authority: bytes | None) -> dict[str, Any]:
    optional = {
        "tls-server-name": cluster.tls_server_name,
        "insecure-skip-tls-verify": cluster.insecure_skip_tls_verify,
        "certificate-authority-data": authority,
        "proxy-url": cluster.proxy_url,
        "disable-compression": cluster.disable_compression,
    }
    config = next((each.extension for each in cluster.extensions if each.name == _EXTENSION), None)
    return {"server": cluster.server, "config": config} | {name: value for name, value in optional.items() if value}


def _status(plugin: Exec, output: bytes) -> ExecStatus:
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
    certificate = status.client_certificate_data
    if bool(certificate) != bool(status.client_key_data) or not (status.token or certificate):
        raise KubeconfigError(f"exec: {plugin.command} gave neither a token nor a client certificate with its key")
    return status
