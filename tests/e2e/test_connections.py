"""A server process with more connections than the usual limit of open files."""

import socket
from contextlib import ExitStack

import pytest

import berth
from testkit.e2e.process import ANY_PORT, DEADLINE, process
from testkit.paths import QUICKSTART
from testkit.rpc.crowds import greeting, many_files

pytestmark = pytest.mark.e2e
IDLE = 1500
LIMITED = ("sh", "-c", 'ulimit -Sn 1024 && exec "$@"', "sh")


@pytest.mark.costly
def test_idle_connections_beyond_the_soft_limit() -> None:
    """The server starts with a soft limit of 1,024 open files, as it does under systemd and containerd."""
    flags = ("--cluster", str(QUICKSTART), "--listen", ANY_PORT, "--metrics-listen", "off")
    with many_files(2 * IDLE), process(*flags, wrapper=LIMITED) as server, ExitStack() as stack:
        target = server.until_serving()
        host, port = target.split(":")
        for _ in range(IDLE):
            idle = stack.enter_context(socket.create_connection((host, int(port)), DEADLINE))
            idle.sendall(greeting())
            assert idle.recv(1)
        with berth.SyncClient(target) as client:
            assert client.server_info().leader
