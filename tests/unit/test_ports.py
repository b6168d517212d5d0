"""A port that a test has chosen stays free until the test's program listens on it."""

import socket
import subprocess
import sys
from pathlib import Path

from testkit.programs import ports
from testkit.programs.ports import PORTS, free_port

ROOT = Path(__file__).parents[2]


def test_no_port_is_chosen_twice_by_this_process_or_another():
    ours = [free_port() for _ in range(5)]
    script = "from testkit.programs.ports import free_port; print(*(free_port() for _ in range(5)))"
    other = subprocess.run([sys.executable, "-c", script], cwd=ROOT, check=True, capture_output=True)  # noqa: S603
    theirs = other.stdout.split()
    assert len({*ours, *map(int, theirs)}) == 10


def test_the_kernel_chooses_other_ports():
    for _ in range(200):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            assert listener.getsockname()[1] not in PORTS


def test_a_port_in_use_is_skipped(monkeypatch):
    busy = free_port()
    free = free_port()
    monkeypatch.setattr(ports, "_untried", iter([busy, free]))
    with socket.create_server(("127.0.0.1", busy)):
        assert free_port() == free
