"""A fake token and access reviewer that can simulate an outage."""

from dataclasses import dataclass, field

from berth_server.api.ports import KubeError
from berth_server.auth.access import AccessControl, Authenticator, Authorizer
from berth_server.objects.access import Right, User
from berth_server.objects.clock import Clock
from berth_server.observability.logging import Log


@dataclass
class FakeReviewer:
    """Implements auth.access.Reviewer. `users` is keyed by token, and `rights` holds (user name, right) pairs.

    While `away`, every review fails. `asked` records each token and right reviewed, in order.
    """

    users: dict[str, User] = field(default_factory=dict)
    rights: set[tuple[str, Right]] = field(default_factory=set)
    away: bool = False
    asked: list[str | Right] = field(default_factory=list)

    async def authenticate(self, token: str) -> User | None:
        self._meet(token)
        return self.users.get(token)

    async def allows(self, user: User, right: Right) -> bool:
        """A cluster-wide right also applies in every namespace."""
        self._meet(right)
        return bool({(user.name, right), (user.name, right.within(""))} & self.rights)

    def _meet(self, asked: str | Right) -> None:
        self.asked.append(asked)
        if self.away:
            raise KubeError("the API server is away")


def access_control(
    reviewer: FakeReviewer, clock: Clock, log: Log, certificates: dict[str, User] | None = None
) -> AccessControl:
    """Return an authenticator and an authorizer that share the reviewer."""
    return AccessControl(Authenticator(reviewer, clock, log, certificates or {}), Authorizer(reviewer, clock, log))
