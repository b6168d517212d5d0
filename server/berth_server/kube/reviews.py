"""Sends TokenReviews and SubjectAccessReviews to the API server. `auth` caches the results.

Reviews use the verb `create` but store nothing, so every replica may send them, including one that must not write.
"""

from collections.abc import Awaitable, Callable
from typing import Any, Final, TypeVar

import msgspec

from berth_server.kube.client.connection import Connection
from berth_server.kube.client.discovery import Start, read_start_state
from berth_server.kube.client.errors import UnavailableError, read_failure
from berth_server.objects.access import Right, User
from berth_server.objects.followed import Api

AUDIENCE: Final = "berth"
_SERVICE_ACCOUNT_PREFIX: Final = "system:serviceaccount:"
REVIEW_SECONDS: Final = 3.0
TOKEN_REVIEWS: Final = Api("TokenReview", "authentication.k8s.io", plural="tokenreviews", namespaced=False)
ACCESS_REVIEWS: Final = Api(
    "SubjectAccessReview", "authorization.k8s.io", plural="subjectaccessreviews", namespaced=False
)
_OWN_ACCESS_REVIEWS: Final = Api(
    "SelfSubjectAccessReview", "authorization.k8s.io", plural="selfsubjectaccessreviews", namespaced=False
)

Review = TypeVar("Review")
Verdict = TypeVar("Verdict")


class _User(msgspec.Struct):
    username: str = ""
    uid: str = ""
    groups: tuple[str, ...] = ()
    extra: dict[str, tuple[str, ...]] = {}


class _TokenStatus(msgspec.Struct):
    authenticated: bool = False
    user: _User | None = None
    audiences: tuple[str, ...] = ()


class _AccessStatus(msgspec.Struct):
    allowed: bool = False


class _TokenReview(msgspec.Struct):
    status: _TokenStatus


class _AccessReview(msgspec.Struct):
    status: _AccessStatus


class Reviews:
    """Implements `auth.access.Reviewer`. The methods raise a KubeError if the review fails."""

    def __init__(self, connection: Connection, *, accepts_ordinary_tokens: bool = False) -> None:
        """An ordinary token is the one that the kubelet puts into every Pod. Its audience is the API server."""
        self._connection = connection
        self._accepts_ordinary_tokens = accepts_ordinary_tokens

    async def authenticate(self, token: str) -> User | None:
        """Return the user of a token, or None if the token is invalid, has expired or is not meant for Berth."""
        return await self._review_and_confirm_denial(lambda: self._user_of(token))

    async def allows(self, user: User, right: Right) -> bool:
        """Whether the user has the right."""
        return await self._review_and_confirm_denial(lambda: self._has_right(user, right))

    async def allows_self(self, verb: str, api: Api, subresource: str) -> bool:
        """Whether Berth itself has the right in all namespaces. Every user may ask that."""
        attributes = {"group": api.group, "verb": verb, "resource": api.plural, "subresource": subresource}
        answer = await self._create_review(_OWN_ACCESS_REVIEWS, {"resourceAttributes": attributes}, _AccessReview)
        return answer.status.allowed

    async def _review_and_confirm_denial(self, review: Callable[[], Awaitable[Verdict]]) -> Verdict:
        """Run `review`. Return a grant at once, and a denial only from an API server that has finished starting.

        An API server that has not yet read its roles and keys denies valid callers too.
        """
        # A grant is a User or True. A denial is None or False.
        verdict = await review()
        if verdict:
            return verdict

        # A forbidden /readyz is no sign of a start here: the API server has allowed Berth's review, so it has read its
        # roles.
        if await read_start_state(self._connection) is Start.IN_PROGRESS:
            raise UnavailableError("the API server is still starting")
        return await review()  # the API server may have finished starting only after the denial

    async def _user_of(self, token: str) -> User | None:
        user = await self._review_token(token, [AUDIENCE])
        if user is not None or not self._accepts_ordinary_tokens:
            return user
        # Without audiences, the API server checks for its own. A person's token stays refused.
        user = await self._review_token(token, [])
        if user is not None and user.name.startswith(_SERVICE_ACCOUNT_PREFIX):
            return user
        return None

    async def _review_token(self, token: str, audiences: list[str]) -> User | None:
        answer = await self._create_review(TOKEN_REVIEWS, {"token": token, "audiences": audiences}, _TokenReview)
        status = answer.status
        # An authenticator that ignores audiences returns no audiences. Its tokens are for the API server, not Berth.
        if not status.authenticated or status.user is None or not set(audiences) <= set(status.audiences):
            return None
        user = status.user
        return User(user.username, user.uid, user.groups, user.extra)

    async def _has_right(self, user: User, right: Right) -> bool:
        attributes = {"group": right.group, "verb": right.verb, "resource": right.resource}
        if right.namespace:
            attributes["namespace"] = right.namespace
        spec = {
            "user": user.name,
            "uid": user.uid,
            "groups": list(user.groups),
            "extra": {key: list(values) for key, values in user.extra.items()},
            "resourceAttributes": attributes,
        }
        answer = await self._create_review(ACCESS_REVIEWS, spec, _AccessReview)
        return answer.status.allowed

    async def _create_review(self, api: Api, spec: dict[str, Any], review: type[Review]) -> Review:
        # `fenced=False` skips the check for leadership.
        body = {"apiVersion": f"{api.group}/{api.version}", "kind": api.name, "spec": spec}
        answer = await self._connection.request(
            "POST", api.path(), body=msgspec.json.encode(body), seconds=REVIEW_SECONDS, fenced=False
        )
        if answer.code not in {200, 201}:
            raise read_failure(answer.code, answer.body, answer.retry_after)
        try:
            return msgspec.json.decode(answer.body, type=review)
        except (msgspec.DecodeError, RecursionError) as error:
            raise UnavailableError(f"not a {api.name}: {error}") from None
