"""Callers with client certificates are mapped to users by the configuration, unless they send a token."""

from pathlib import Path

import grpc
import pytest

import berth
from berth_server.config.addresses import TcpAddress
from berth_server.objects.access import Right, User
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.fakes.reviewer import FakeReviewer, access_control
from testkit.rpc.rig import build
from testkit.rpc.tls import EVERYWHERE, TlsFolder


@pytest.mark.parametrize(
    ("certificate", "token", "want"),
    [
        pytest.param("planner.example", "", "planner", id="a-name-that-stands-for-a-user"),
        pytest.param("stranger.example", "", None, id="one-that-stands-for-nobody"),
        pytest.param("stranger.example", "good", "account", id="a-token-says-who"),
        pytest.param("planner.example", "bad", None, id="a-bad-token-is-not-passed-over"),
    ],
)
async def test_who_a_certificate_is(tmp_path: Path, certificate: str, token: str, want: str | None) -> None:
    """The caller is authorized as the mapped user. Any address is allowed, because every caller is authenticated."""
    files = TlsFolder(tmp_path)
    files.write()
    everybody = {(name, Right("list", "items")) for name in ("planner", "account")}
    reviewer = FakeReviewer({"good": User("account")}, everybody)
    access = access_control(reviewer, FakeClock(), NullLog(), {"planner.example": User("planner")})
    server = build([EVERYWHERE], certificates=files.certificates(mutual=True), access=access)
    await server.start()
    address = server.addresses[0]
    assert isinstance(address, TcpAddress)
    credentials = files.caller(certificate)
    if token:
        (tmp_path / "token").write_text(token)
        credentials = berth.with_token_file(credentials, tmp_path / "token")
    async with berth.Client(f"localhost:{address.port}", credentials=credentials, deadline=10.0) as client:
        if want is None:
            with pytest.raises(berth.BerthError) as caught:
                await client.list_runs()
            assert caught.value.code is grpc.StatusCode.UNAUTHENTICATED
        else:
            assert (await client.list_runs()).runs
            assert reviewer.asked[-1] == Right("list", "items")
    await server.stop(1)


async def test_tokens_alone_open_any_address(tmp_path: Path) -> None:
    """With TLS and token authentication, any address is allowed without client certificates."""
    files = TlsFolder(tmp_path)
    files.write()
    access = access_control(FakeReviewer(), FakeClock(), NullLog())
    server = build([EVERYWHERE], certificates=files.certificates(mutual=False), access=access)
    await server.start()
    await server.stop(0)
