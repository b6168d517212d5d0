"""The address and credentials of a cluster, from kubeconfig files or from the Pod's service account.

Nothing is cached: a caller that needs newer credentials reads them again. kubernetes-asyncio is imported only where it
is needed, because the import takes seconds and about 100 MB.
"""

import base64
import os
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final
from urllib.parse import quote

from berth_server.kube.client.exec_plugin import run_plugin
from berth_server.kube.client.kubeconfig import Context, KubeconfigError, User, load_context
from berth_server.kube.client.proxies import proxy_of
from berth_server.kube.client.tls import Tls

FILES_AGE: Final = timedelta(minutes=1)
"""How often credential files are reloaded, since they are rotated. client-go uses the same interval for tokens."""
_POD_NAMESPACE: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount/namespace")
EXPIRES_AHEAD: Final = timedelta(minutes=1)


class CredentialsError(Exception):
    """The cluster's credentials cannot be loaded. The message is one sentence for the operator."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """Everything that is needed to connect to an API server."""

    server: str
    """The URL of the API server."""
    server_name: str | None
    """The name to verify in the server's certificate, or None for the host of the URL."""
    tls: Tls
    authorization: str | None = field(repr=False)
    """The value of the Authorization header."""
    proxy: str | None = field(repr=False)
    """The URL of the proxy."""
    context: str
    """The name of the kubeconfig context."""
    aged_at: datetime | None
    """When to reload the credentials. If None, they are reloaded only when the server rejects them."""
    impersonation: tuple[tuple[str, str], ...] = ()
    """The Impersonate-* headers, whose names may repeat."""


@dataclass(frozen=True, slots=True)
class Source:
    """The source of credentials: a context in a kubeconfig file, or the service account of this Pod."""

    kubeconfig: str = ""
    context: str = ""

    @property
    def in_cluster(self) -> bool:
        """Whether the credentials are those that Kubernetes gives to a Pod."""
        named = self.kubeconfig or self.context or os.environ.get("KUBECONFIG")
        return not named and bool(os.environ.get("KUBERNETES_SERVICE_HOST"))

    def __str__(self) -> str:
        if self.in_cluster:
            return "the Pod that this runs in"
        return f"context {self.context} in {self.files}" if self.context else self.files

    @property
    def namespace(self) -> str:
        """The namespace of this Pod, or an empty string if in-cluster credentials are not used."""
        return _POD_NAMESPACE.read_text(encoding="utf-8").strip() if self.in_cluster else ""

    @property
    def files(self) -> str:
        """The path of the kubeconfig file, or a list of paths in the format of KUBECONFIG."""
        return self.kubeconfig or os.environ.get("KUBECONFIG") or str(Path.home() / ".kube" / "config")

    def context_namespace(self) -> str:
        """Return the namespace that kubectl would use; empty if none is set. Raises CredentialsError."""
        if self.in_cluster:
            return self.namespace if _POD_NAMESPACE.is_file() else ""
        self.check_files()
        try:
            return load_context(self._existing_files(), self.context).namespace
        except KubeconfigError as error:
            raise CredentialsError(f"kubeconfig {self.files}: {error}") from None

    def check_files(self) -> None:
        """Raise CredentialsError if none of the kubeconfig files exists."""
        if not self._existing_files():
            raise CredentialsError(
                f"there is no kubeconfig file {self.files}: name one with --kubeconfig, or serve a cluster from a file "
                "with --cluster FILE"
            )

    async def read(self) -> Credentials:
        """Load the credentials, and run the exec plugin if there is one. Raises CredentialsError."""
        if not self.in_cluster:
            self.check_files()
        try:
            return (
                _of_pod() if self.in_cluster else await _of_context(load_context(self._existing_files(), self.context))
            )
        except Exception as error:  # the library raises many types
            where = "the Pod's service account" if self.in_cluster else self.files
            raise CredentialsError(f"cannot load cluster credentials from {where}: {error}") from error

    def _existing_files(self) -> list[Path]:
        paths = (Path(file).expanduser() for file in self.files.split(os.pathsep) if file)
        return [path for path in paths if path.is_file()]


def _of_pod() -> Credentials:
    from kubernetes_asyncio import client, config  # noqa: PLC0415

    loaded = client.Configuration()
    config.load_incluster_config(loaded, try_refresh_token=False)  # type: ignore[no-untyped-call]
    server = str(loaded.host)
    return Credentials(
        server=server,
        server_name=None,
        tls=Tls(_content("ca.crt", str(loaded.ssl_ca_cert))),
        authorization=loaded.api_key["BearerToken"].strip(),
        proxy=proxy_of(server, None),
        context="",
        aged_at=datetime.now(UTC) + FILES_AGE,
    )


async def _of_context(context: Context) -> Credentials:
    cluster, user = context.cluster, context.user
    authority = certificate = key = None
    if cluster.server.startswith("https://"):
        authority = _content("certificate-authority", cluster.certificate_authority, cluster.certificate_authority_data)
        certificate = _content("client-certificate", user.client_certificate, user.client_certificate_data)
        key = _content("client-key", user.client_key, user.client_key_data)
    authorization = await _authorization(user)
    reads_files = cluster.certificate_authority or user.token_file or user.client_certificate or user.client_key
    aged_at = datetime.now(UTC) + FILES_AGE if reads_files else None
    # As in kubectl, any static credential takes precedence over the plugin.
    if user.exec is not None and not (authorization or certificate):
        status = await run_plugin(user.exec, cluster, authority)
        authorization = f"Bearer {status.token.strip()}" if status.token else None
        if status.client_certificate_data and status.client_key_data:
            certificate, key = status.client_certificate_data.encode(), status.client_key_data.encode()
        aged_at = None if status.expiration_timestamp is None else status.expiration_timestamp - EXPIRES_AHEAD
    return Credentials(
        server=cluster.server.rstrip("/"),
        server_name=cluster.tls_server_name or None,
        tls=Tls(authority, certificate, key, verify=not cluster.insecure_skip_tls_verify),
        authorization=authorization,
        proxy=proxy_of(cluster.server, cluster.proxy_url),
        context=context.name,
        aged_at=aged_at,
        impersonation=_impersonation(user),
    )


async def _authorization(user: User) -> str | None:
    """Return the Authorization header for the user's token, password or auth provider."""
    if user.auth_provider.get("name") in {"oidc", "gcp"}:
        return await _of_auth_provider(user)
    token = user.token
    try:
        token = (_content("tokenFile", user.token_file) or b"").decode().strip() or token
    except KubeconfigError:
        if not token:
            raise
    if token:
        return f"Bearer {token.strip()}"
    if user.username or user.password:
        return f"Basic {base64.b64encode(f'{user.username}:{user.password}'.encode()).decode()}"
    return None


async def _of_auth_provider(user: User) -> str:
    from kubernetes_asyncio import client  # noqa: PLC0415
    from kubernetes_asyncio.config.kube_config import KubeConfigLoader  # noqa: PLC0415

    config = {
        "clusters": [{"name": "only", "cluster": {"server": ""}}],
        "users": [{"name": "only", "user": {"auth-provider": user.auth_provider}}],
        "contexts": [{"name": "only", "context": {"cluster": "only", "user": "only"}}],
    }
    loader = KubeConfigLoader(config, active_context="only")
    await loader.load_and_set(client.Configuration())
    return loader.token


def _impersonation(user: User) -> tuple[tuple[str, str], ...]:
    headers = [("Impersonate-User", user.as_user)] if user.as_user else []
    headers += [("Impersonate-Uid", user.as_uid)] if user.as_uid else []
    headers += [("Impersonate-Group", group) for group in user.as_groups]
    for name, values in user.as_user_extra.items():
        headers += [(f"Impersonate-Extra-{quote(name, safe='')}", value) for value in values]
    return tuple(headers)


def _content(name: str, file: str, data: str = "") -> bytes | None:
    """Return the bytes of the kubeconfig field `name`: base64 `data` if set, else the content of `file`, else None."""
    try:
        if data:
            return base64.b64decode(data)
        return Path(file).read_bytes() if file else None
    except OSError as error:
        raise KubeconfigError(f"{name}: cannot read {file}: {error.strerror}") from None
    except ValueError as error:
        raise KubeconfigError(f"{name}-data is not base64: {error}") from None
