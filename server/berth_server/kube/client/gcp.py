"""The `gcp` auth provider of older kubeconfig files. kubectl dropped it in 1.26, so new tokens are not saved."""

import shlex
from datetime import UTC, datetime, timedelta
from typing import Final

import msgspec

from berth_server.kube.client.exec_plugin import run_credentials_command
from berth_server.kube.client.kubeconfig import KubeconfigError
from berth_server.kube.client.kubeconfig_format import AuthProvider

_EXPIRES_AHEAD: Final = timedelta(minutes=5)
_FIX: Final = "run gcloud container clusters get-credentials again"


class _Credential(msgspec.Struct):
    access_token: str


class _Output(msgspec.Struct):
    """What `gcloud config config-helper --format=json` prints."""

    credential: _Credential


async def access_token(provider: AuthProvider) -> str:
    """Return the stored token, or a new one from `cmd-path` if it has expired. Raises KubeconfigError."""
    config = provider.settings
    if config.get("access-token") and not _has_expired(config.get("expiry", "")):
        return config["access-token"]
    command = config.get("cmd-path")
    if not command:
        raise KubeconfigError(f"gcp: there is no valid access-token and no cmd-path: {_FIX}")
    try:
        output = await run_credentials_command("gcp", command, shlex.split(config.get("cmd-args", "")))
        return msgspec.json.decode(output, type=_Output).credential.access_token
    except OSError as error:
        raise KubeconfigError(f"gcp: cannot run {command}: {error.strerror}; {_FIX}") from None
    except msgspec.DecodeError:
        raise KubeconfigError(f"gcp: {command} did not print credential.access_token in JSON: {_FIX}") from None


def _has_expired(expiry: str) -> bool:
    """Whether the token expires within _EXPIRES_AHEAD. An unreadable time counts as expired, and none as never."""
    if not expiry:
        return False
    try:
        instant = datetime.fromisoformat(expiry)
    except ValueError:
        return True
    if instant.tzinfo is None:
        instant = instant.replace(tzinfo=UTC)
    return instant <= datetime.now(UTC) + _EXPIRES_AHEAD
