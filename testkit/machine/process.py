"""Runs the state machine in a subprocess, with a fixed set iteration order and optionally a mutated server."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]
CI_HISTORIES: Final = range(2000)
HASH_SEED: Final = {"PYTHONHASHSEED": "0"}


def span(numbers: range) -> str:
    """Format a range of histories as a command-line argument."""
    return f"{numbers[0]}-{numbers[-1]}"


def run_machine(*arguments: str, server: Path = ROOT / "server") -> subprocess.CompletedProcess[str]:
    """Run `python -m testkit.machine` against the `berth_server` package in the directory `server`."""
    return run_module("testkit.machine", *arguments, server=server)


def run_module(module: str, *arguments: str, server: Path = ROOT / "server") -> subprocess.CompletedProcess[str]:
    """The same for any module, such as pytest."""
    command = [sys.executable, "-m", module, *arguments]
    environment = os.environ | HASH_SEED | {"PYTHONPATH": os.pathsep.join((str(server), str(ROOT / "client")))}
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
