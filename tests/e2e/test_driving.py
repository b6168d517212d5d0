"""Driver processes are killed at random points, others take over, and each Run is placed once.

`BERTH_KILLS` sets how many are killed; `make soak NAME=drivers` kills a hundred.
"""

import os
import random
import re
import signal
import sys
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import ExitStack
from pathlib import Path
from urllib.request import urlopen

import pytest

import berth
from berth.v1.inspection_service_pb2 import RunSummary
from berth_server.driver.loop import BATCH, MAX_BINDS
from testkit.e2e.load import write_cluster
from testkit.e2e.process import ANY_PORT, DEADLINE, Process, process
from testkit.programs.ports import free_port
from testkit.seeds import base_seed

KILLS = int(os.environ.get("BERTH_KILLS", "10"))
MOST_CALLS = 24
RUNS_A_KILL = MOST_CALLS + MAX_BINDS + BATCH
"""The most Runs that a driver can place before it is killed, so every driver finds work."""
RUNS_A_POD = 60
"""A divisor of RUNS_A_KILL: no slot is spare, so a reservation that leaks leaves a Run waiting."""


def start_driver(stack: ExitStack, address: str, *, dies_after: tuple[str, int] | None = None) -> Process:
    """Start a driver. `dies_after`: a verb, and how many of its calls are answered before the SIGKILL."""
    wrapper = [sys.executable, "-m", "testkit.e2e.doomed_driver", *map(str, dies_after)] if dies_after else []
    return stack.enter_context(process("--target", address, "--log-format", "json", verb="drive", wrapper=wrapper))


def scheduled(metrics: str) -> float:
    """Return the number of assignments that the server's metrics have counted."""
    with urlopen(f"http://{metrics}/metrics", timeout=DEADLINE) as response:
        text = response.read().decode()
    (value,) = re.findall(r'^kruntimes_scheduler_sync_total\{result="scheduled"\} (\S+)$', text, re.MULTILINE)
    return float(value)


async def until_placed(client: berth.Client, count: int) -> None:
    """Wait until the queue is empty, then check that `count` Runs are Scheduled."""
    async for stats in client.watch_queue_stats(interval=0.1):
        if not sum(stats.items.values()):
            break
    listed = [run async for run in everything(client)]
    assert Counter(run.phase for run in listed) == {"Scheduled": count}


async def everything(client: berth.Client) -> AsyncIterator[RunSummary]:
    """Yield all Runs, page by page."""
    token = ""
    while True:
        page = await client.list_runs(page_size=1000, page_token=token)
        for run in page.runs:
            yield run
        token = page.next_page_token
        if not token:
            return


@pytest.mark.timeout(120 + 10 * KILLS)
@pytest.mark.slow
async def test_killed_drivers(tmp_path: Path) -> None:
    """Pairs of concurrent drivers are killed after a Plan and after a Bind; each Run is placed exactly once."""
    rng = random.Random(base_seed())
    count = KILLS * RUNS_A_KILL
    cluster, metrics = tmp_path / "cluster.json", f"127.0.0.1:{free_port()}"
    write_cluster(cluster, run_count=count, pod_count=count // RUNS_A_POD, runs_a_pod=RUNS_A_POD)
    with ExitStack() as stack:
        server = stack.enter_context(
            process("--cluster", str(cluster), "--listen", ANY_PORT, "--metrics-listen", metrics, "--driver", "off")
        )
        address = server.until_serving()
        for _ in range(KILLS // 2):
            moments = [(verb, rng.randint(1, MOST_CALLS)) for verb in ("plan", "bind")]
            doomed = [start_driver(stack, address, dies_after=moment) for moment in moments]
            assert [driver.exit_code() for driver in doomed] == [-signal.SIGKILL] * 2
        assert 0 < scheduled(metrics) < count
        survivor = start_driver(stack, address)
        async with berth.Client(address) as client:
            await until_placed(client, count)
            page = await client.list_candidates(page_size=1000)
            assert not [each for each in page.candidates if each.overcommitted]
            assert sum(each.resources["runs"].used for each in page.candidates) == count
        assert scheduled(metrics) == count
        survivor.signal(signal.SIGTERM)
        assert survivor.exit_code() == 0
