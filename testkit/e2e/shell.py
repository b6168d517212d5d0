"""Runs a block of commands from the manual in bash."""

import os
import subprocess
import sys
from pathlib import Path

from testkit.e2e.process import DEADLINE
from testkit.paths import ROOT


def run_in_shell(block: str, grpcurl: str) -> str:
    """Run a block in bash with grpcurl on the PATH, and return its output."""
    path = f"{Path(grpcurl).parent}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        ["/bin/bash", "-euo", "pipefail", "-c", block.replace(".venv/bin/grpcurl", "grpcurl")],
        capture_output=True,
        text=True,
        timeout=DEADLINE,
        check=False,
        cwd=ROOT,
        env={**os.environ, "PATH": path},
    )
    assert done.returncode == 0, f"{block}\n{done.stderr}"
    return done.stdout
