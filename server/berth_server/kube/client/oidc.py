"""The `oidc` auth provider: uses the ID token of a kubeconfig, and refreshes and saves it when it expires.

Many issuers accept each refresh token only once, and return a new refresh token with the new ID token. If Berth lost
the new refresh token, kubectl would be logged out too. So everything that can fail is checked before the old refresh
token is spent, and no cancellation interrupts the steps from that request to the saved file.
"""

import asyncio
import base64
import logging
from collections.abc import Coroutine
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import msgspec
from yarl import URL

from berth_server.kube.client import kubeconfig_writer
from berth_server.kube.client.kubeconfig import KubeconfigError, UserEntry
from berth_server.kube.client.oidc_issuer import Issuer, RefreshRefusedError

_EXPIRES_AHEAD: Final = timedelta(seconds=10)
"""How long before its expiry a token is refreshed. This is the same as in client-go."""
_LATEST_EXPIRY: Final = 2**35
"""In seconds; about the year 3000. A claim may be beyond what `datetime` holds."""
_log: Final = logging.getLogger(__name__)

Settings = dict[str, str]
"""The `config` of an auth provider."""


@dataclass(frozen=True, slots=True, repr=False)
class IdToken:
    """An ID token, and when to refresh it. `aged_at` is None if the token never expires."""

    value: str
    aged_at: datetime | None


class _Claims(msgspec.Struct):
    exp: float | None = None


class Login:
    """The OIDC login of one kubeconfig user. It remembers the tokens that could not be saved."""

    def __init__(self) -> None:
        self._unsaved: dict[str, Settings] = {}
        """The newest tokens, by the refresh token that the file still has. A new login in the file ends their use."""

    async def id_token(self, entry: UserEntry, stored: Settings, *, must_save: bool) -> IdToken:
        """Return a valid ID token, and refresh it first if necessary. Raises KubeconfigError.

        `stored` are the settings that the user's `entry` had when the file was read. With `must_save`, a read-only file
        is an error. Without `must_save`, new tokens are then kept in memory.
        """
        try:
            token = _valid_token(self._newest(stored))
            if token is not None:
                return token
            async with kubeconfig_writer.one_refresh_at_a_time(entry.file):
                try:
                    return await self._refresh(entry, must_save=must_save)
                except RefreshRefusedError:
                    # kubectl does not wait for its turn, so it may have spent the same token a moment earlier.
                    # If so, the file has changed, and its new tokens get a try.
                    if await kubeconfig_writer.provider_settings(entry) == stored:
                        raise
                    return await self._refresh(entry, must_save=must_save)
        except KubeconfigError as error:
            raise KubeconfigError(f"oidc of user {entry.name!r}: {error}") from None

    def _newest(self, stored: Settings) -> Settings:
        """Return the file's settings, updated with the newer tokens that could not be saved."""
        return stored | self._unsaved.get(stored.get("refresh-token", ""), {})

    async def _refresh(self, entry: UserEntry, *, must_save: bool) -> IdToken:
        # Read again: another process may have refreshed while this one waited.
        stored = await kubeconfig_writer.provider_settings(entry)
        settings = self._newest(stored)
        token = _valid_token(settings)
        if token is not None:
            return token
        if not settings.get("refresh-token"):
            raise KubeconfigError("there is no valid id-token and no refresh-token: log in again")
        if must_save and not kubeconfig_writer.is_writable(entry.file):
            raise KubeconfigError(f"the id-token has expired, and {entry.file} is read-only: make it writable")
        issuer = Issuer(settings)
        endpoint = await issuer.token_endpoint()
        tokens = await _uninterrupted(self._exchange(issuer, endpoint, entry, stored["refresh-token"]))
        if "id-token" not in tokens:
            raise KubeconfigError("the issuer returned no id_token: log in again with the scope openid")
        return _parse(tokens["id-token"])

    async def _exchange(self, issuer: Issuer, endpoint: URL, entry: UserEntry, in_file: str) -> Settings:
        """Spend the refresh token, and save what the issuer returns. `in_file` is the file's refresh token."""
        tokens = await issuer.refresh(endpoint)
        changes = self._unsaved.pop(in_file, {}) | tokens
        try:
            await kubeconfig_writer.save_tokens(entry, changes, replaces=in_file)
        except KubeconfigError as error:
            self._unsaved = {in_file: changes}
            has_new_refresh_token = changes.get("refresh-token", in_file) != in_file
            if has_new_refresh_token:
                _log.warning("%s; the new refresh-token of user %r is lost when this process ends", error, entry.name)
        return tokens


async def _uninterrupted(work: Coroutine[Any, Any, Settings]) -> Settings:
    """Await `work`, and let it finish even if the caller is cancelled, for example by Ctrl-C."""
    task = asyncio.create_task(work)
    try:
        return await asyncio.shield(task)
    finally:
        await asyncio.gather(task, return_exceptions=True)


def _valid_token(settings: Settings) -> IdToken | None:
    if not settings.get("id-token"):
        return None
    token = _parse(settings["id-token"])
    return token if token.aged_at is None or datetime.now(UTC) < token.aged_at else None


def _parse(token: str) -> IdToken:
    """Read the expiry of a token. Its signature is for the API server to verify."""
    try:
        _, payload, _ = token.split(".")
        # A JWT omits the padding of base64, and Python ignores padding that is not needed.
        expiry = msgspec.json.decode(base64.urlsafe_b64decode(f"{payload}=="), type=_Claims, strict=False).exp
        if expiry is None:
            return IdToken(token, None)
        return IdToken(token, datetime.fromtimestamp(min(max(expiry, 0), _LATEST_EXPIRY), UTC) - _EXPIRES_AHEAD)
    except (ValueError, msgspec.DecodeError):
        raise KubeconfigError("the id-token is not a JWT: log in again") from None
