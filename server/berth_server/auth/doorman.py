"""Lets callers in, and tells what each of them may do. What an RPC needs is for `rights` and `checked` to say.

A caller is known by the socket that let it in, by its certificate, or by a token of the API server. The first is
trusted: the mode of the socket is the right. Of all others the API server is asked.
"""

import hashlib
from collections.abc import Mapping
from typing import Any, Final, Protocol

import grpc.aio

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.ports import KubeError
from berth_server.auth.review_cache import ReviewCache
from berth_server.objects.access import API_GROUP, Right, User
from berth_server.objects.clock import Clock
from berth_server.observability.logging import Log
from berth_server.rpc.callers import CERTIFICATE, UNIX_IDENTITY, Caller, calling, identity_of

TOKEN_SECONDS: Final = 60.0
RIGHT_SECONDS: Final = 10.0
"""So long a right that was taken away still holds."""
STALE_SECONDS: Final = 600.0
"""So old a verdict may be for a read while the API server can't be asked: then people need to ask why."""
USER: Final = "user:"
_READS: Final = frozenset({"get", "list", "watch"})
_SCHEME: Final = "bearer "


class Reviewer(Protocol):
    """Whoever knows users and their rights. Raises a KubeError when it can't be asked."""

    async def authenticate(self, token: str) -> User | None:
        """Return the user of a token; None: it is not valid here."""
        ...

    async def allows(self, user: User, right: Right) -> bool:
        """Whether the user may do that."""
        ...


class Doorman:
    """Knows callers. `certificates`: which user the name in a certificate stands for."""

    def __init__(
        self, reviewer: Reviewer, clock: Clock, log: Log, certificates: Mapping[str, User] | None = None
    ) -> None:
        self._reviewer = reviewer
        self._log = log
        self._certificates = dict(certificates or {})
        self._users: ReviewCache[bytes, User | None] = ReviewCache(TOKEN_SECONDS, clock)
        self._rights: ReviewCache[tuple[User, Right], bool] = ReviewCache(RIGHT_SECONDS, clock)
        self._said = ""

    async def admit(self, context: grpc.aio.ServicerContext[Any, Any]) -> Caller:
        """Return who calls, and let the rest of this call know. Raises PlacementError UNAUTHENTICATED."""
        caller = await self._caller(context)
        calling.set(caller)
        return caller

    async def check(self, right: Right) -> None:
        """Raise PlacementError PERMISSION_DENIED unless whoever calls has that right."""
        caller = calling.get()
        if not await self.allows(right):
            assert caller is not None
            assert caller.user is not None
            raise _denied(caller.user, right)

    async def allows(self, right: Right) -> bool:
        """Whether whoever calls has that right, or the same in the whole cluster. Raises PlacementError."""
        caller = calling.get()
        # A way in that asks nobody who calls is a bug, and must open no door.
        assert caller is not None, "nobody was admitted"
        user = caller.user
        if user is None:
            return True
        known = self._rights.fresh((user, right))
        if known is not None:
            return known.verdict
        stale = STALE_SECONDS if right.verb in _READS else 0.0
        try:
            return await self._rights.ask((user, right), lambda: self._reviewer.allows(user, right), stale=stale)
        except KubeError as error:
            raise self._unknown(error) from None

    async def _caller(self, context: grpc.aio.ServicerContext[Any, Any]) -> Caller:
        identity = identity_of(context)
        if identity == UNIX_IDENTITY:
            return Caller(UNIX_IDENTITY)
        token = _token(context)
        if token:
            user = await self._user(token)
        elif identity.startswith(CERTIFICATE):
            user = self._certificates.get(identity.removeprefix(CERTIFICATE))
        else:
            user = None
        if user is None:
            raise PlacementError(Reason.UNAUTHENTICATED, "The call needs a valid token for the audience berth.")
        return Caller(USER + user.name, user)

    async def _user(self, token: str) -> User | None:
        # Neither the token nor anything that it could be made from again is kept.
        key = hashlib.sha256(token.encode()).digest()
        try:
            return await self._users.ask(key, lambda: self._reviewer.authenticate(token))
        except KubeError as error:
            raise self._unknown(error) from None

    def _unknown(self, error: KubeError) -> PlacementError:
        if str(error) != self._said:
            self._said = str(error)
            self._log.warning(
                "callers can't be reviewed: give Berth the ClusterRole system:auth-delegator", reason=str(error)
            )
        return PlacementError(
            Reason.ACCESS_UNKNOWN, "The API server can't be asked now who calls and what they may do: try again."
        )


def _token(context: grpc.aio.ServicerContext[Any, Any]) -> str:
    given = [value for key, value in context.invocation_metadata() or () if key == "authorization"]
    if len(given) != 1 or not isinstance(given[0], str) or not given[0].lower().startswith(_SCHEME):
        return ""
    return given[0][len(_SCHEME) :].strip()


def _denied(user: User, right: Right) -> PlacementError:
    return PlacementError(
        Reason.PERMISSION_DENIED,
        f'{right.resource}.{API_GROUP} is forbidden: User "{user.name}" cannot {right}',
        metadata={"verb": right.verb, "resource": right.resource, "namespace": right.namespace},
    )
