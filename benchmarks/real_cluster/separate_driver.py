"""Runs a server and its separate driver as the chart does, with TLS and a token."""

import asyncio
import os
import re
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

from benchmarks.peers import schedulers
from benchmarks.real_cluster import counting_driver
from benchmarks.support.credentials import new_credentials
from testkit.cluster.processes import Cluster
from testkit.programs.ports import free_port

_LOG: Final = "driver.log"


@contextmanager
def running(cluster: Cluster, *flags: str) -> Iterator[Sequence[int]]:
    """Yield the process IDs of the server and of the driver. `flags` are the driver's."""
    address = f"127.0.0.1:{free_port()}"
    files = new_credentials(cluster)
    config: dict[str, Any] = {"kinds": {}, "groups": {}}
    connection = (f"--target={address}", f"--tls-ca-file={files.ca_file}", f"--token-file={files.token_file}")
    command = [sys.executable, "-m", counting_driver.__name__, "drive", *connection, *flags]
    with (
        schedulers.berth(cluster, config, "--driver=off", *files.server_flags, listen=address) as server,
        schedulers.running(command, cluster.folder / _LOG) as driver,
    ):
        yield [*server, driver]


async def round_trips(cluster: Cluster, driver: int) -> int:
    """Return how many round trips the driver has made in sequence. Call this once, after it has placed a Run."""
    os.kill(driver, signal.SIGUSR1)
    async with asyncio.timeout(10):
        while True:
            if found := re.search(rf"{counting_driver.LABEL}(\d+)\n", (cluster.folder / _LOG).read_text()):
                return int(found[1])
            await asyncio.sleep(0.05)
