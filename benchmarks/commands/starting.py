"""CLI startup cost: the CPU time of whole processes, compared with only importing the required libraries.

A warm-up run compiles all bytecode first, as pip does on installation.
"""

import asyncio
import os
import resource
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from typing import Final

from benchmarks.support.measure import Figure
from berth.embedded import serving
from testkit.paths import QUICKSTART

ROUNDS: Final = 5
SMALL: Final = QUICKSTART.with_name("full-cluster.yaml")
BARE: Final = "import click, grpc.aio, berth.v1.placement_service_pb2_grpc"
"""The imports that any gRPC command line client needs."""
COMMAND: Final = "from berth.cli import main; main()"


async def _measure(environment: dict[str, str]) -> list[Figure]:
    async with serving(str(QUICKSTART)) as target:
        environment = {**environment, "BERTH_SERVER": target}
        cases = {
            "Python, click, gRPC and the messages imported": (BARE,),
            "berth get runs": (COMMAND, "get", "runs", "-n", "data"),
            "berth why on a small file": (COMMAND, "why", "-A", f"--cluster={SMALL}"),
            "berth --help": (COMMAND, "--help"),
        }
        return [
            Figure(name, 1 / seconds, f"{seconds * 1000:.0f} ms CPU")
            for name, words in cases.items()
            for seconds in [await asyncio.to_thread(_best, words, environment)]
        ]


def starting() -> Iterator[Figure]:
    """Yield starts per CPU second, displayed as milliseconds per start."""
    with tempfile.TemporaryDirectory() as folder:
        kept = {name: value for name, value in os.environ.items() if not name.startswith(("BERTH_", "PYTHON"))}
        yield from asyncio.run(_measure({**kept, "PYTHONPYCACHEPREFIX": folder, "HOME": folder}))


def _best(words: tuple[str, ...], environment: dict[str, str]) -> float:
    _run(words, environment)
    return min(_run(words, environment) for _ in range(ROUNDS))


def _run(words: tuple[str, ...], environment: dict[str, str]) -> float:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run([sys.executable, "-c", *words], env=environment, check=True, stdout=subprocess.DEVNULL)  # noqa: S603 - ours
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
