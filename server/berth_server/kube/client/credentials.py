"""The address and credentials of a cluster, from kubeconfig files or from the Pod's service account.

A `Source` says where to look, and `Source.read` returns the `Credentials` as they are at that moment. Tokens expire and
certificates are rotated, so `connection` calls `read` again at `Credentials.aged_at`, and after a 401.
"""

import os
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from typing import Final
from urllib.parse import quote, unquote

from berth_server.kube.client import gcp, oidc, service_account
from berth_server.kube.client.exec_plugin import ExecStatus, run_plugin
from berth_server.kube.client.kubeconfig import (
    Cluster,
    Context,
    KubeconfigError,
    KubeconfigUser,
    NoClusterError,
    basic_authorization,
    existing_files,
    load_context,
    read_field,
)
from berth_server.kube.client.proxies import proxy_of
from berth_server.kube.client.tls import Tls

FILES_AGE: Final = timedelta(minutes=1)
"""How often credential files are reloaded, since they are rotated. client-go uses the same interval for tokens."""
EXPIRES_AHEAD: Final = timedelta(minutes=1)
"""How long before their expiry the credentials of an exec plugin are reloaded."""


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
    like_kubectl: bool = False
    """Whether a kubeconfig wins over the Pod's service account, as in kubectl.

    It is set for the CLI and the SDK, which share the user's files with kubectl. The server prefers its Pod's service
    account, unless a kubeconfig or a context is named.
    """
    as_user: str = ""
    as_groups: tuple[str, ...] = ()
    """Whom to impersonate, as with kubectl's --as and --as-group. They replace the settings of the kubeconfig."""
    login: oidc.Login = field(default_factory=oidc.Login, compare=False, repr=False)
    """Remembers, from one `read` to the next, the OIDC tokens that could not be saved."""

    @property
    def in_cluster(self) -> bool:
        """Whether the credentials are those that Kubernetes gives to a Pod."""
        if self.like_kubectl:
            return service_account.is_available() and self._selects_no_cluster()
        named = self.kubeconfig or self.context or os.environ.get("KUBECONFIG")
        return not named and bool(os.environ.get(service_account.HOST_VARIABLE))

    def __str__(self) -> str:
        if self.in_cluster:
            return "the Pod that this runs in"
        return f"context {self.context} in {self.files}" if self.context else self.files

    @property
    def namespace(self) -> str:
        """The namespace of this Pod, or an empty string if in-cluster credentials are not used."""
        return service_account.namespace() if self.in_cluster else ""

    @property
    def files(self) -> str:
        """The path of the kubeconfig file, or a list of paths in the format of KUBECONFIG."""
        return self.kubeconfig or os.environ.get("KUBECONFIG") or os.path.expanduser("~/.kube/config")  # noqa: PTH111

    def context_namespace(self) -> str:
        """Return the namespace that kubectl would use; empty if none is set. Raises CredentialsError."""
        if not self.in_cluster:
            self.check_files()
        try:
            namespace = self._load_context().namespace
        except KubeconfigError as error:
            # In a Pod, files that select no cluster are no error. Their context may still name a namespace.
            if not (isinstance(error, NoClusterError) and self.in_cluster):
                raise CredentialsError(f"kubeconfig {self.files}: {error}") from None
            namespace = error.namespace
        if namespace or not service_account.is_available():
            return namespace
        # kubectl takes the Pod's namespace even if the context is that of another cluster.
        return os.environ.get("POD_NAMESPACE") or service_account.namespace()

    def check_files(self) -> None:
        """Raise CredentialsError if none of the kubeconfig files exists."""
        if not existing_files(self.files):
            raise CredentialsError(
                f"there is no kubeconfig file {self.files}: name one with --kubeconfig, or serve a cluster from a file "
                "with --cluster FILE"
            )

    async def read(self) -> Credentials:
        """Load the credentials, and run the exec plugin if there is one. Raises CredentialsError."""
        in_cluster = self.in_cluster
        if not in_cluster:
            self.check_files()
        try:
            return await _of_context(service_account.context() if in_cluster else self._load_context(), self)
        except Exception as error:  # noqa: BLE001 - a running server must outlive any content of these files
            where = "the Pod's service account" if in_cluster else self.files
            raise CredentialsError(f"cannot load cluster credentials from {where}: {error}") from None

    def _selects_no_cluster(self) -> bool:
        """Whether the kubeconfig files choose no cluster, in which case kubectl falls back to the Pod's cluster."""
        if self.kubeconfig and not existing_files(self.files):
            return False  # a missing file that the user has named is an error
        try:
            self._load_context()
        except KubeconfigError as error:
            # A broken file is reported. It must not lead to answers about another cluster.
            return isinstance(error, NoClusterError)
        return False

    def _load_context(self) -> Context:
        return load_context(existing_files(self.files), self.context)


@dataclass(frozen=True, slots=True, repr=False)
class _Identity:
    """What a user presents to the API server, and when to load it again."""

    authorization: str | None
    certificate: bytes | None
    key: bytes | None
    aged_at: datetime | None


async def _of_context(context: Context, source: Source) -> Credentials:
    cluster = context.cluster
    authority = None
    if cluster.url.scheme == "https":
        file = cluster.certificate_authority
        data = cluster.certificate_authority_data
        authority = read_field("certificate-authority", file, data)
    # Without a scheme, kubectl uses plain HTTP. Nobody asked for that, so no credentials are sent.
    anonymous = _Identity(authorization=None, certificate=None, key=None, aged_at=None)
    identity = await _identity(context, authority, source) if cluster.has_scheme else anonymous
    # Errors print the server, so leave out a password in its URL.
    server = cluster.url._replace(netloc=cluster.url.netloc.rpartition("@")[2]).geturl().rstrip("/")
    return Credentials(
        server=server,
        server_name=cluster.tls_server_name or None,
        tls=Tls(authority, identity.certificate, identity.key, verify=not cluster.insecure_skip_tls_verify),
        authorization=identity.authorization,
        proxy=proxy_of(server, cluster.proxy_url),
        context=context.name,
        aged_at=identity.aged_at,
        impersonation=_impersonation(context.user, source),
    )


async def _identity(context: Context, authority: bytes | None, source: Source) -> _Identity:
    """Choose what the context's user presents to the API server. `authority` is the cluster's CA bundle.

    As in kubectl, a token or password wins over an auth provider, and any credential over an exec plugin.
    """
    user = context.user
    provider = context.user.auth_provider
    static = _static_identity(user, context.cluster)
    if static.authorization:
        return static
    if provider.name == "oidc":
        assert context.user_entry is not None, "only a file defines an auth provider"
        token = await source.login.id_token(context.user_entry, provider.settings, must_save=source.like_kubectl)
        # Reload at the earlier of the two times that are set.
        aged_at = min(filter(None, (static.aged_at, token.aged_at)), default=None)
        return replace(static, authorization=_bearer(token.value), aged_at=aged_at)
    if provider.name == "gcp":
        return replace(static, authorization=_bearer(await gcp.access_token(provider)))
    if static.certificate:
        return static
    if user.exec is not None:
        return _plugin_identity(await run_plugin(user.exec, context.cluster, authority))
    if provider.name and context.cluster.url.scheme == "https":
        raise KubeconfigError(f"auth-provider {provider.name!r} is not supported: replace it with an exec plugin")
    return static


def _static_identity(user: KubeconfigUser, cluster: Cluster) -> _Identity:
    """Return the credentials that need no command and no issuer: a token, a password or a client certificate."""
    url = cluster.url
    certificate = None
    key = None
    if url.scheme == "https":
        certificate = read_field("client-certificate", user.client_certificate, user.client_certificate_data)
        key = read_field("client-key", user.client_key, user.client_key_data)
    authorization = _static_authorization(user)
    if not authorization and url.username:
        authorization = basic_authorization(unquote(url.username), unquote(url.password or ""))
    reads_files = cluster.certificate_authority or user.token_file or user.client_certificate or user.client_key
    return _Identity(authorization, certificate, key, datetime.now(UTC) + FILES_AGE if reads_files else None)


def _plugin_identity(status: ExecStatus) -> _Identity:
    certificate = key = aged_at = None
    if status.client_certificate_data and status.client_key_data:
        certificate = status.client_certificate_data.encode()
        key = status.client_key_data.encode()
    if status.expires_at is not None:
        # An expiry in the past counts as now, because subtracting from a date near the year 1 would overflow.
        aged_at = max(status.expires_at, datetime.now(UTC)) - EXPIRES_AHEAD
    return _Identity(_bearer(status.token) if status.token else None, certificate, key, aged_at)


def _static_authorization(user: KubeconfigUser) -> str | None:
    """Return the Authorization header for the user's token or password."""
    # The token file wins. The inline token is the fallback if that file is empty or cannot be read.
    token = user.token
    try:
        token = (read_field("tokenFile", user.token_file) or b"").decode().strip() or token
    except KubeconfigError:
        if not token:
            raise
    if token:
        return _bearer(token)
    if user.username or user.password:
        return basic_authorization(user.username, user.password)
    return None


def _bearer(token: str) -> str:
    if not token.strip().isprintable():
        raise KubeconfigError("the token contains a line break or a control character: remove it")
    return f"Bearer {token.strip()}"


def _impersonation(user: KubeconfigUser, source: Source) -> tuple[tuple[str, str], ...]:
    as_user = source.as_user or user.as_user
    headers = [("Impersonate-User", as_user)] if as_user else []
    headers += [("Impersonate-Uid", user.as_uid)] if user.as_uid else []
    headers += [("Impersonate-Group", group) for group in source.as_groups or user.as_groups]
    for name, values in user.as_user_extra.items():
        headers += [(f"Impersonate-Extra-{quote(name, safe='')}", value) for value in values]
    return tuple(headers)
