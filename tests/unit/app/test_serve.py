"""Where a server listens, how it stops, and the metric of the event loop's lag."""

import asyncio
import subprocess
import sys
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from berth_server.app.serve import RunningServer, _private_socket, measure_lag
from berth_server.config.addresses import TcpAddress
from berth_server.config.settings import Settings
from testkit.harness import Harness


async def let_tasks_run() -> None:
    for _ in range(50):
        await asyncio.sleep(0)


async def test_a_handover_waits_for_the_calls_but_not_for_the_connections() -> None:
    calls_ended = asyncio.Event()
    connections_closed = asyncio.Event()

    async def stop(_grace: float) -> None:
        await connections_closed.wait()

    rpc_server = AsyncMock(finish_calls=calls_ended.wait, stop=stop)
    parts = AsyncMock()
    parts.service.scheduler.writes.reconciler = Mock()
    store_reservations = parts.service.scheduler.callers.records.hand_over
    release_lease = parts.candidacy.release
    server = RunningServer(Mock(), Mock(driver="off"), parts, rpc_server, None, Mock())

    shutdown = asyncio.create_task(server._shut_down())
    await let_tasks_run()
    assert (store_reservations.await_count, release_lease.await_count) == (0, 0)

    calls_ended.set()
    await let_tasks_run()
    assert (store_reservations.await_count, release_lease.await_count) == (1, 1)
    assert not shutdown.done()

    connections_closed.set()
    await shutdown


@pytest.mark.parametrize(("stall", "want_lag"), [pytest.param(0, 0, id="idle"), pytest.param(3, 2.75, id="blocked")])
async def test_a_stall_is_observed(stall, want_lag) -> None:
    harness = Harness()
    measuring = asyncio.create_task(measure_lag(harness.clock, harness.metrics))
    await harness.clock.run_for(1)
    harness.clock.advance(stall)
    await harness.clock.run_for(1)
    measuring.cancel()
    assert harness.metric("berth_event_loop_lag_seconds_bucket", le="0.0005") == 8
    assert harness.metric("berth_event_loop_lag_seconds_sum") == want_lag


TLS = {"tls_cert_file": Path("tls.crt"), "tls_key_file": Path("tls.key")}


@pytest.mark.parametrize(
    ("flags", "want_socket"),
    [
        pytest.param({}, True, id="no flags"),
        pytest.param({"auth": "none"}, True, id="no authentication"),
        pytest.param(TLS | {"auth": "none"}, True, id="only encryption"),
        pytest.param(TLS, False, id="tokens"),
        pytest.param(TLS | {"auth": "none", "tls_client_ca_file": Path("ca.crt")}, False, id="client certificates"),
        pytest.param({"listen": (TcpAddress("127.0.0.1", 50051),)}, False, id="the usual port, by choice"),
        pytest.param({"cluster": (Path("cluster.yaml"),)}, False, id="a file"),
    ],
)
def test_a_live_cluster_is_not_lent_to_other_users(flags, want_socket) -> None:
    assert Settings(**flags).needs_private_socket == want_socket


def test_the_folder_of_the_socket_is_made_private(monkeypatch, tmp_path) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".berth").mkdir(mode=0o755)
    assert _private_socket().path.parent.stat().st_mode & 0o077 == 0


WATCHED = """
import asyncio, threading, time
from berth_server.app.stopping import exit_if_the_loop_hangs

async def main():
    watchdog = asyncio.create_task(exit_if_the_loop_hangs(2))
    await asyncio.sleep(0)
    {}

asyncio.run(main())
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("work", "want_code"),
    [
        pytest.param("threading.Event().wait()", 1, id="the loop hangs"),
        pytest.param("await asyncio.sleep(4)", 0, id="the loop is idle"),
        pytest.param("watchdog.cancel(); await asyncio.sleep(0); time.sleep(4)", 0, id="the watchdog has ended"),
    ],
)
def test_a_leader_whose_loop_hangs_exits(work, want_code) -> None:
    command = [sys.executable, "-c", WATCHED.format(work)]
    ended = subprocess.run(command, capture_output=True, timeout=60, check=False)  # noqa: S603 - a fixed program
    assert (ended.returncode, b"the event loop hangs" in ended.stderr) == (want_code, bool(want_code))
