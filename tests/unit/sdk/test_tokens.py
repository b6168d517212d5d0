"""Token authentication in the SDK: sent over TLS, reloaded after kubelet rotates it, and an error if it is missing."""

from pathlib import Path

import grpc
import pytest

import berth
from berth.tokens import READ_AGAIN_SECONDS
from berth_server.objects.access import Right, User
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.fakes.reviewer import FakeReviewer, access_control
from testkit.rpc.rig import ANY_PORT, build
from testkit.rpc.tls import TlsFolder


async def test_the_token_of_a_file_goes_with_each_call(tmp_path: Path) -> None:
    """A rotated token is used within a minute. A missing file fails the call instead of hanging it."""
    files = TlsFolder(tmp_path)
    files.write()
    reviewer = FakeReviewer({"one": User("first"), "two": User("second")}, {("second", Right("list", "items"))})
    access = access_control(reviewer, FakeClock(), NullLog())
    server = build([ANY_PORT], certificates=files.certificates(mutual=False), access=access)
    await server.start()
    path, clock = tmp_path / "token", FakeClock()
    path.write_text("one\n")
    credentials = berth.with_token_file(files.caller(), path, now=clock.monotonic)
    async with berth.Client(str(server.addresses[0]), credentials=credentials) as client:
        client.waits_for_leader = False
        with pytest.raises(berth.BerthError) as denied:
            await client.list_runs()
        assert 'User "first" cannot list' in str(denied.value)
        path.write_text("two\n")
        clock.advance(READ_AGAIN_SECONDS)
        assert (await client.list_runs()).runs
        path.unlink()
        clock.advance(READ_AGAIN_SECONDS)
        with pytest.raises(berth.BerthError) as missing:
            await client.list_runs()
        assert missing.value.code is grpc.StatusCode.UNAVAILABLE
    await server.stop(1)
