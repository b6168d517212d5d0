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
    """An ID token, and when to refresh it. `refresh_at` is None if the token never expires."""

    value: str
    refresh_at: datetime | None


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
            token = _valid_token(self._with_unsaved_tokens(stored))
            if token is not None:
                return token
            async with kubeconfig_writer.one_refresh_at_a_time(entry.file):
                return await self._refresh_with_retry(entry, stored, must_save=must_save)
        except KubeconfigError as error:
            raise KubeconfigError(f"oidc of user {entry.name!r}: {error}") from None

    async def _refresh_with_retry(self, entry: UserEntry, stored: Settings, *, must_save: bool) -> IdToken:
        try:
            return await self._refresh(entry, must_save=must_save)
        except RefreshRefusedError:
            # kubectl does not take Berth's lock, so it may have spent the same refresh token a moment earlier. If so,
            # it has saved new tokens in the file, and those get a try.
            stored_now = await kubeconfig_writer.provider_settings(entry)
            if stored_now == stored:
                raise
            return await self._refresh(entry, must_save=must_save)

    def _with_unsaved_tokens(self, stored: Settings) -> Settings:
        """Return the file's settings, updated with the newer tokens that could not be saved."""
        stored_refresh_token = stored.get("refresh-token", "")
        return stored | self._unsaved.get(stored_refresh_token, {})

    async def _refresh(self, entry: UserEntry, *, must_save: bool) -> IdToken:
        # Read again: another process may have refreshed while this one waited.
        stored = await kubeconfig_writer.provider_settings(entry)
        settings = self._with_unsaved_tokens(stored)
        token = _valid_token(settings)
        if token is not None:
            return token

        if not settings.get("refresh-token"):
            raise KubeconfigError("there is no valid id-token and no refresh-token: log in again")
        if must_save and not kubeconfig_writer.is_writable(entry.file):
            raise KubeconfigError(f"the id-token has expired, and {entry.file} is read-only: make it writable")
        issuer = Issuer(settings)
        endpoint = await issuer.token_endpoint()

        exchange = self._exchange_and_save(issuer, endpoint, entry, stored["refresh-token"])
        tokens = await _finish_despite_cancellation(exchange)
        if "id-token" not in tokens:
            raise KubeconfigError("the issuer returned no id_token: log in again with the scope openid")
        return _parse_id_token(tokens["id-token"])

    async def _exchange_and_save(
        self, issuer: Issuer, endpoint: URL, entry: UserEntry, stored_refresh_token: str
    ) -> Settings:
        """Spend the refresh token, and save what the issuer returns. If saving fails, keep it in memory."""
        tokens = await issuer.refresh(endpoint)
        changes = self._unsaved.pop(stored_refresh_token, {}) | tokens
        try:
            await kubeconfig_writer.save_tokens(entry, changes, replaces=stored_refresh_token)
        except KubeconfigError as error:
            self._unsaved = {stored_refresh_token: changes}
            has_new_refresh_token = changes.get("refresh-token", stored_refresh_token) != stored_refresh_token
            if has_new_refresh_token:
                _log.warning("%s; the new refresh-token of user %r is lost when this process ends", error, entry.name)
        return tokens


async def _finish_despite_cancellation(work: Coroutine[Any, Any, Settings]) -> Settings:
    """Await `work`, and let it finish even if the caller is cancelled, for example by Ctrl-C."""
    task = asyncio.create_task(work)
    try:
        return await asyncio.shield(task)
    finally:
        await asyncio.gather(task, return_exceptions=True)


def _valid_token(settings: Settings) -> IdToken | None:
    """Return the ID token of the settings, or None if there is none or it is due for a refresh."""
    if not settings.get("id-token"):
        return None
    token = _parse_id_token(settings["id-token"])
    is_due = token.refresh_at is not None and datetime.now(UTC) >= token.refresh_at
    return None if is_due else token


def _parse_id_token(token: str) -> IdToken:
    """Read the expiry of a token. Its signature is for the API server to verify."""
    try:
        _header, payload, _signature = token.split(".")
        # A JWT omits the padding of base64, and Python ignores padding that is not needed.
        claims_json = base64.urlsafe_b64decode(f"{payload}==")
        claims = msgspec.json.decode(claims_json, type=_Claims, strict=False)
        if claims.exp is None:
            return IdToken(token, refresh_at=None)
        expiry_seconds = min(max(claims.exp, 0), _LATEST_EXPIRY)
        return IdToken(token, refresh_at=datetime.fromtimestamp(expiry_seconds, UTC) - _EXPIRES_AHEAD)
    except (ValueError, msgspec.DecodeError):
        raise KubeconfigError("the id-token is not a JWT: log in again") from None
