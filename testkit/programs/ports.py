"""Chooses the loopback port of a program that a test is about to start, such as etcd.

Seconds can pass between the choice and the program's `listen`, and more during a restart. Nothing else may take the
port meanwhile, although other tests run in parallel:

- The kernel must not give the port to a connection, or to a listener on port 0. So the port lies below the range that
  the kernel chooses from, which starts at 32768 on Linux and at 49152 on macOS.
- No other test may choose the port. So each process locks its ports in a shared file, until the process ends.
"""

import fcntl
import os
import socket
import tempfile
from functools import cache
from pathlib import Path
from typing import Final

PORTS: Final = range(20_000, 30_000)
_untried: Final = iter(PORTS)
"""A process does not conflict with its own locks, so it tries each port only once."""


def free_port() -> int:
    """Return a loopback port that is free, and that stays free for the caller."""
    for port in _untried:
        if _lock(port) and _can_bind(port):
            return port
    raise RuntimeError(f"no port from {PORTS[0]} to {PORTS[-1]} is left")


@cache
def _lock_file() -> int:
    path = Path(tempfile.gettempdir()) / f"berth-test-ports-{os.getuid()}"
    return os.open(path, os.O_RDWR | os.O_CREAT, 0o600)


def _lock(port: int) -> bool:
    """Lock the byte of the file whose offset is `port`. Return False if another process has locked it."""
    try:
        fcntl.lockf(_lock_file(), fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
    except OSError:
        return False
    return True


def _can_bind(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
