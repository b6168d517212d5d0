"""Authentication, authorization, caching of reviews, and behavior while the API server is unavailable."""

import asyncio
from typing import Any

import pytest

from berth_server.api.errors import PlacementError, Reason
from berth_server.auth import review_cache
from berth_server.auth.access import RIGHT_SECONDS, STALE_SECONDS, TOKEN_SECONDS, AccessControl, Authenticator
from berth_server.auth.callers import Caller
from berth_server.objects.access import Right, User
from berth_server.rpc.callers import identity_of, token_of
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.fakes.reviewer import FakeReviewer, access_control

READ = Right("get", "placements", "a")
BIND = Right("create", "bindings", "a")
PLANNER = User("planner", groups=("team-a",))


class Call:
    """A fake gRPC call context."""

    def __init__(self, *metadata: tuple[str, str], peer: str = "ipv4:10.0.0.1:1", name: str = "") -> None:
        self._metadata = metadata
        self._peer = peer
        self._names = {"x509_common_name": [name.encode()]} if name else {}

    def peer(self) -> str:
        return self._peer

    def auth_context(self) -> Any:
        return self._names

    def invocation_metadata(self) -> Any:
        return self._metadata


def bearer(token: str) -> Any:
    """Return a call with a token."""
    return Call(("authorization", f"Bearer {token}"))


def access_of(reviewer: FakeReviewer, clock: FakeClock | None = None, log: NullLog | None = None) -> AccessControl:
    """Return access control that maps one certificate to a user."""
    return access_control(reviewer, clock or FakeClock(), log or NullLog(), {"planner.example": PLANNER})


async def authenticate(access: AccessControl, call: Any) -> Caller:
    """Authenticate a call as the gRPC listener does."""
    return await access.authenticator.authenticate(identity_of(call), token_of(call))


def reviewer_of(*rights: Right) -> FakeReviewer:
    """Return a reviewer that maps the token `good` to the user planner, who has `rights`."""
    return FakeReviewer({"good": PLANNER}, {("planner", right) for right in rights})


async def reason_of(work: Any) -> Reason | None:
    """Await `work` and return the reason of its PlacementError, or None if it succeeds."""
    try:
        await work
    except PlacementError as error:
        return error.reason
    return None


@pytest.mark.parametrize(
    ("call", "want"),
    [
        pytest.param(bearer("good"), "user:planner", id="a-token"),
        pytest.param(Call(("authorization", "bEARER  good ")), "user:planner", id="the-scheme-in-any-case"),
        pytest.param(Call(name="planner.example"), "user:planner", id="a-certificate-that-stands-for-a-user"),
        pytest.param(
            Call(("authorization", "Bearer good"), name="nobody.example"), "user:planner", id="a-token-says-more"
        ),
        pytest.param(Call(peer="unix:"), "unix", id="a-socket"),
        pytest.param(Call(("authorization", "Bearer bad"), peer="unix:"), "unix", id="a-socket-asks-nobody"),
        pytest.param(bearer("bad"), None, id="an-unknown-token"),
        pytest.param(
            Call(("authorization", "Bearer bad"), name="planner.example"), None, id="a-bad-token-is-no-absent-one"
        ),
        pytest.param(Call(name="nobody.example"), None, id="a-certificate-that-stands-for-nobody"),
        pytest.param(Call(), None, id="nothing"),
        pytest.param(Call(("authorization", "Basic good")), None, id="another-scheme"),
        pytest.param(Call(("authorization", "Bearer ")), None, id="an-empty-token"),
        pytest.param(Call(*[("authorization", "Bearer good")] * 2), None, id="twice"),
    ],
)
async def test_who_is_let_in(call: Any, want: str | None) -> None:
    """One credential decides the identity, with no fallback. The error never reveals why authentication failed."""
    work = authenticate(access_of(reviewer_of()), call)
    if want is not None:
        assert (await work).identity == want
        return
    with pytest.raises(PlacementError) as caught:
        await work
    assert caught.value.reason is Reason.UNAUTHENTICATED
    assert caught.value.message == (
        "The call needs a valid token for the audience berth; a Pod's ordinary token needs the setting ordinaryTokens."
    )
    assert not caught.value.metadata


@pytest.mark.parametrize(
    ("has", "asks", "want"),
    [
        pytest.param(READ, READ, True, id="the-right-itself"),
        pytest.param(READ.within(""), READ, True, id="in-the-whole-cluster"),
        pytest.param(READ, READ.within(""), False, id="in-one-namespace-is-not-in-all"),
        pytest.param(READ, READ.within("b"), False, id="in-another-namespace"),
        pytest.param(READ, BIND, False, id="another"),
    ],
)
async def test_what_they_may_do(has: Right, asks: Right, want: bool) -> None:  # noqa: FBT001 -- a column of the table
    """The API server's review decides, and a denial uses kubectl's wording."""
    access = access_of(reviewer_of(has))
    await authenticate(access, bearer("good"))
    assert await access.authorizer.allows(asks) is want
    if want:
        await access.authorizer.check(asks)
        return
    with pytest.raises(PlacementError) as caught:
        await access.authorizer.check(asks)
    where = f'in the namespace "{asks.namespace}"' if asks.namespace else "at the cluster scope"
    assert caught.value.reason is Reason.PERMISSION_DENIED
    assert caught.value.message == (
        f'{asks.resource}.placement.berth.dev is forbidden: User "planner" cannot {asks.verb} resource'
        f' "{asks.resource}" in API group "placement.berth.dev" {where}'
    )
    assert caught.value.metadata == {"verb": asks.verb, "resource": asks.resource, "namespace": asks.namespace}


async def test_a_socket_may_do_everything() -> None:
    """Callers on a unix socket are not reviewed, because its file mode controls access."""
    reviewer = reviewer_of()
    access = access_of(reviewer)
    on_socket: Any = Call(peer="unix:/run/berth.sock")
    await authenticate(access, on_socket)
    await access.authorizer.check(BIND)
    assert not reviewer.asked


async def test_whoever_was_not_admitted_may_do_nothing() -> None:
    """If a code path skips authentication, authorization fails closed."""

    async def ask() -> None:
        await access_of(reviewer_of(READ)).authorizer.allows(READ)

    with pytest.raises(AssertionError, match="was not authenticated"):
        await asyncio.create_task(ask())


async def test_verdicts_are_remembered_for_a_while() -> None:
    """Token reviews are cached for 60 s and access reviews for 10 s. An entry expires exactly at its TTL."""
    reviewer, clock = reviewer_of(READ), FakeClock()
    access = access_of(reviewer, clock)
    for _ in range(3):
        await authenticate(access, bearer("good"))
        await access.authorizer.check(READ)
    assert reviewer.asked == ["good", READ]
    reviewer.rights.clear()
    clock.advance(RIGHT_SECONDS - 0.001)
    await access.authorizer.check(READ)
    clock.advance(0.001)
    assert await reason_of(access.authorizer.check(READ)) is Reason.PERMISSION_DENIED
    reviewer.users.clear()
    clock.advance(TOKEN_SECONDS - RIGHT_SECONDS - 0.001)
    await authenticate(access, bearer("good"))
    clock.advance(0.001)
    assert await reason_of(authenticate(access, bearer("good"))) is Reason.UNAUTHENTICATED


async def test_many_calls_ask_once() -> None:
    """Concurrent calls share one token review, even if the first caller is cancelled."""
    reviewer = reviewer_of()
    access = access_of(reviewer)
    calls = [asyncio.create_task(authenticate(access, bearer("good"))) for _ in range(20)]
    await asyncio.sleep(0)
    calls[0].cancel()
    found = await asyncio.gather(*calls[1:])
    assert {caller.identity for caller in found} == {"user:planner"}
    assert reviewer.asked == ["good"]


async def test_without_an_api_server_reads_go_on_and_writes_do_not() -> None:
    """Cached read permissions last ten minutes and tokens one minute. Other checks fail with ACCESS_UNKNOWN."""
    reviewer, clock, log = reviewer_of(READ, BIND), FakeClock(), NullLog()
    access = access_of(reviewer, clock, log)
    await authenticate(access, bearer("good"))
    await access.authorizer.check(READ)
    await access.authorizer.check(BIND)
    reviewer.away = True
    clock.advance(RIGHT_SECONDS)
    await access.authorizer.check(READ)
    assert await reason_of(access.authorizer.check(BIND)) is Reason.ACCESS_UNKNOWN
    assert await reason_of(access.authorizer.check(READ.within("b"))) is Reason.ACCESS_UNKNOWN
    clock.advance(TOKEN_SECONDS)
    assert await reason_of(authenticate(access, bearer("good"))) is Reason.ACCESS_UNKNOWN
    clock.advance(STALE_SECONDS)
    assert await reason_of(access.authorizer.check(READ)) is Reason.ACCESS_UNKNOWN
    warning = "cannot review callers: check that Berth has the ClusterRole system:auth-delegator"
    assert [line for line, _ in log.lines] == [warning, warning], "once for rights and once for tokens"


async def test_a_renewal_uses_old_reviews_only_in_an_outage_and_for_ten_minutes() -> None:
    reviewer, clock = reviewer_of(BIND), FakeClock()
    access = access_of(reviewer, clock)

    async def renew() -> None:
        await access.authenticator.authenticate("", "good", is_renewal=True)
        await access.authorizer.check(BIND, is_renewal=True)

    await renew()
    reviewer.away = True
    clock.advance(STALE_SECONDS - 1)
    await renew()
    clock.advance(1)
    assert await reason_of(renew()) is Reason.ACCESS_UNKNOWN

    reviewer.away = False
    clock.advance(1)
    await renew()
    reviewer.rights.clear()
    clock.advance(RIGHT_SECONDS)
    assert await reason_of(renew()) is Reason.PERMISSION_DENIED


async def test_an_api_server_that_is_away_is_asked_once_a_second() -> None:
    """The failure is cached for a second, because otherwise every call would wait for a timeout."""
    reviewer, clock = reviewer_of(), FakeClock()
    access = access_of(reviewer, clock)
    reviewer.away = True
    for _ in range(10):
        assert await reason_of(authenticate(access, bearer("good"))) is Reason.ACCESS_UNKNOWN
    assert len(reviewer.asked) == 1
    clock.advance(1.0)
    reviewer.away = False
    assert await reason_of(authenticate(access, bearer("good"))) is None


@pytest.mark.costly
async def test_what_is_remembered_is_bounded() -> None:
    """Guessing many tokens cannot grow the cache beyond its limit, and tokens are not stored in plain text."""
    reviewer = reviewer_of()
    access = access_of(reviewer)
    for number in range(5000):
        assert await reason_of(authenticate(access, bearer(f"guess-{number}"))) is Reason.UNAUTHENTICATED
    known = access.authenticator._users._known
    assert len(known) == 4096
    assert not any(b"guess" in key for key in known)


@pytest.mark.parametrize("is_leader", [True, False], ids=["leader", "standby"])
async def test_only_the_leader_asks_its_callers_to_stay_during_an_outage(is_leader) -> None:
    authenticator = Authenticator(FakeReviewer(away=True), FakeClock(), NullLog(), {}, is_leader=lambda: is_leader)
    with pytest.raises(PlacementError) as raised:
        await authenticator.authenticate("", "good")
    assert ("from_leader" in raised.value.metadata) == is_leader


async def test_a_renewal_does_not_wait_for_a_silent_api_server(monkeypatch) -> None:
    monkeypatch.setattr(review_cache, "_RENEWAL_WAIT_SECONDS", 0.001)
    reviewer = reviewer_of(BIND)
    clock = FakeClock()
    access = access_of(reviewer, clock)
    answers = asyncio.Event()

    async def renew() -> None:
        await access.authenticator.authenticate("", "good", is_renewal=True)
        await access.authorizer.check(BIND, is_renewal=True)

    async def deny_late(*_) -> None:
        await answers.wait()

    await renew()
    clock.advance(STALE_SECONDS - 1)
    reviewer.authenticate = deny_late
    reviewer.allows = deny_late
    await asyncio.wait_for(renew(), 30)
    answers.set()
    monkeypatch.setattr(review_cache, "_RENEWAL_WAIT_SECONDS", 30)  # however busy the machine, the answer is in time
    assert await reason_of(renew()) is Reason.UNAUTHENTICATED
