"""Chooses what a kubeconfig user presents to the API server: a token, a password or a client certificate.

A user's entry may offer several of these. *Static* credentials are those that the kubeconfig or its files contain.
Others come from an auth provider (`oidc` or `gcp`) or from an exec plugin.
"""

from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Final
from urllib.parse import unquote

from berth_server.kube.client import gcp, oidc
from berth_server.kube.client.exec_plugin import ExecStatus, run_plugin
from berth_server.kube.client.kubeconfig import Context, KubeconfigError, basic_authorization, read_field
from berth_server.kube.client.kubeconfig_format import Cluster, KubeconfigUser

FILES_AGE: Final = timedelta(minutes=1)
"""How often credential files are reloaded, since they are rotated. client-go uses the same interval for tokens."""
EXPIRES_AHEAD: Final = timedelta(minutes=1)
"""How long before their expiry the credentials of an exec plugin are reloaded."""


@dataclass(frozen=True, slots=True, repr=False)
class UserCredentials:
    """What a user presents to the API server, and when to load it again."""

    authorization: str | None
    """The value of the Authorization header."""
    certificate: bytes | None
    key: bytes | None
    reload_at: datetime | None
    """None if there is no reason to reload before the API server rejects the credentials."""


ANONYMOUS: Final = UserCredentials(authorization=None, certificate=None, key=None, reload_at=None)


async def load_user_credentials(
    context: Context, authority: bytes | None, login: oidc.Login, *, must_save_tokens: bool
) -> UserCredentials:
    """Return the credentials of the context's user. Raises KubeconfigError.

    As in kubectl, a token or password wins over an auth provider, and any credential over an exec plugin.

    `authority` is the cluster's CA bundle, which an exec plugin may ask for. With `must_save_tokens`, an OIDC token is
    refreshed only if the kubeconfig is writable.
    """
    user = context.user
    provider = user.auth_provider
    static = _static_credentials(user, context.cluster)
    if static.authorization:
        return static

    if provider.name == "oidc":
        assert context.user_entry is not None, "only a file defines an auth provider"
        id_token = await login.id_token(context.user_entry, provider.settings, must_save=must_save_tokens)
        reload_at = _earlier(static.reload_at, id_token.refresh_at)
        return replace(static, authorization=_bearer_authorization(id_token.value), reload_at=reload_at)
    if provider.name == "gcp":
        access_token = await gcp.access_token(provider)
        return replace(static, authorization=_bearer_authorization(access_token))

    if static.certificate:
        return static
    if user.exec is not None:
        status = await run_plugin(user.exec, context.cluster, authority)
        return _credentials_from_plugin(status)

    if provider.name and context.cluster.url.scheme == "https":
        raise KubeconfigError(f"auth-provider {provider.name!r} is not supported: replace it with an exec plugin")
    return static


def _static_credentials(user: KubeconfigUser, cluster: Cluster) -> UserCredentials:
    certificate = None
    key = None
    if cluster.url.scheme == "https":
        certificate = read_field("client-certificate", user.client_certificate, user.client_certificate_data)
        key = read_field("client-key", user.client_key, user.client_key_data)

    authorization = _static_authorization(user, cluster)

    reads_files = cluster.certificate_authority or user.token_file or user.client_certificate or user.client_key
    reload_at = datetime.now(UTC) + FILES_AGE if reads_files else None
    return UserCredentials(authorization, certificate, key, reload_at)


def _static_authorization(user: KubeconfigUser, cluster: Cluster) -> str | None:
    """Return the Authorization header for the user's token or password, or for a password in the server's URL."""
    token = _static_token(user)
    if token:
        return _bearer_authorization(token)
    if user.username or user.password:
        return basic_authorization(user.username, user.password)
    url = cluster.url
    if url.username:
        return basic_authorization(unquote(url.username), unquote(url.password or ""))
    return None


def _static_token(user: KubeconfigUser) -> str:
    """Return the content of the token file. If that file is empty or cannot be read, fall back to the inline token."""
    try:
        content = read_field("tokenFile", user.token_file) or b""
    except KubeconfigError:
        if user.token:
            return user.token
        raise
    return content.decode().strip() or user.token


def _credentials_from_plugin(status: ExecStatus) -> UserCredentials:
    certificate = None
    key = None
    if status.client_certificate_data and status.client_key_data:
        certificate = status.client_certificate_data.encode()
        key = status.client_key_data.encode()

    reload_at = None
    if status.expires_at is not None:
        # An expiry in the past counts as now, because subtracting from a date near the year 1 would overflow.
        reload_at = max(status.expires_at, datetime.now(UTC)) - EXPIRES_AHEAD

    authorization = _bearer_authorization(status.token) if status.token else None
    return UserCredentials(authorization, certificate, key, reload_at)


def _bearer_authorization(token: str) -> str:
    stripped = token.strip()
    if not stripped.isprintable():
        raise KubeconfigError("the token contains a line break or a control character: remove it")
    return f"Bearer {stripped}"


def _earlier(first: datetime | None, second: datetime | None) -> datetime | None:
    """Return the earlier of two times, where None means never."""
    if first is None:
        return second
    if second is None:
        return first
    return min(first, second)
