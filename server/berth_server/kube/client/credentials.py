"""The address and credentials of a cluster, from kubeconfig files or from the Pod's service account.

A `Source` says where to look, and `Source.read` returns the `Credentials` as they are at that moment. Tokens expire and
certificates are rotated, so `sessions` calls `read` again at `Credentials.reload_at`, and after a 401.
"""

import os
from dataclasses import dataclass, field
from datetime import datetime
from urllib.parse import quote

from berth_server.kube.client import oidc, service_account
from berth_server.kube.client.kubeconfig import (
    Context,
    KubeconfigError,
    NoClusterError,
    existing_files,
    load_context,
    read_field,
)
from berth_server.kube.client.kubeconfig_format import Cluster, KubeconfigUser
from berth_server.kube.client.proxies import proxy_of
from berth_server.kube.client.tls import Tls
from berth_server.kube.client.user_credentials import ANONYMOUS, load_user_credentials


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
    reload_at: datetime | None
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
        if self.kubeconfig or self.context or os.environ.get("KUBECONFIG"):
            return False
        return bool(os.environ.get(service_account.HOST_VARIABLE))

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
        namespace = self._namespace_in_files()
        if namespace or not service_account.is_available():
            return namespace
        # kubectl takes the Pod's namespace even if the context is that of another cluster.
        return os.environ.get("POD_NAMESPACE") or service_account.namespace()

    def _namespace_in_files(self) -> str:
        try:
            return self._load_context().namespace
        except KubeconfigError as error:
            # In a Pod, files that select no cluster are no error. Their context may still name a namespace.
            if isinstance(error, NoClusterError) and self.in_cluster:
                return error.namespace
            raise CredentialsError(f"kubeconfig {self.files}: {error}") from None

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
            context = service_account.context() if in_cluster else self._load_context()
            return await _load_credentials(context, self)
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


async def _load_credentials(context: Context, source: Source) -> Credentials:
    cluster = context.cluster
    authority = _read_certificate_authority(cluster)

    if cluster.has_scheme:
        user = await load_user_credentials(context, authority, source.login, must_save_tokens=source.like_kubectl)
    else:
        # Without a scheme, kubectl uses plain HTTP. Nobody asked for that, so no credentials are sent.
        user = ANONYMOUS

    server = _url_without_password(cluster)  # errors print this URL
    return Credentials(
        server=server,
        server_name=cluster.tls_server_name or None,
        tls=Tls(authority, user.certificate, user.key, verify=not cluster.insecure_skip_tls_verify),
        authorization=user.authorization,
        proxy=proxy_of(server, cluster.proxy_url),
        context=context.name,
        reload_at=user.reload_at,
        impersonation=_impersonation_headers(context.user, source),
    )


def _read_certificate_authority(cluster: Cluster) -> bytes | None:
    if cluster.url.scheme != "https":
        return None
    return read_field("certificate-authority", cluster.certificate_authority, cluster.certificate_authority_data)


def _url_without_password(cluster: Cluster) -> str:
    """Return the server's URL without a `user:password@` and without a trailing slash."""
    _, _, host_and_port = cluster.url.netloc.rpartition("@")
    url = cluster.url._replace(netloc=host_and_port)
    return url.geturl().rstrip("/")


def _impersonation_headers(user: KubeconfigUser, source: Source) -> tuple[tuple[str, str], ...]:
    as_user = source.as_user or user.as_user
    as_groups = source.as_groups or user.as_groups

    headers = []
    if as_user:
        headers.append(("Impersonate-User", as_user))
    if user.as_uid:
        headers.append(("Impersonate-Uid", user.as_uid))
    headers.extend(("Impersonate-Group", group) for group in as_groups)
    for name, values in user.as_user_extra.items():
        header = f"Impersonate-Extra-{quote(name, safe='')}"
        headers.extend((header, value) for value in values)
    return tuple(headers)
