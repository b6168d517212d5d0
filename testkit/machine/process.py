"""Runs the machine in a process of its own, where the order of sets is fixed and the server may be a mutant."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]
CI_HISTORIES: Final = range(2000)
HASH_SEED: Final = {"PYTHONHASHSEED": "0"}


def span(numbers: range) -> str:
    """Write a range of histories as the command line takes it."""
    return f"{numbers[0]}-{numbers[-1]}"


def run_machine(*arguments: str, server: Path = ROOT / "server") -> subprocess.CompletedProcess[str]:
    """Run `python -m testkit.machine` against the package `berth_server` in that folder."""
    command = [sys.executable, "-m", "testkit.machine", *arguments]
    environment = os.environ | HASH_SEED | {"PYTHONPATH": os.pathsep.join((str(server), str(ROOT / "client")))}
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
