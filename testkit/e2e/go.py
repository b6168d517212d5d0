"""Builds the Go programs of go/ for a test."""

import os
import subprocess
from pathlib import Path

from testkit import needs
from testkit.e2e.process import ROOT


def build(package: str, folder: Path) -> Path:
    """Build a package, such as ./example, and return the program."""
    program = folder / Path(package).name
    # Use the same flags as `make proto`, to reuse the packages that it compiled.
    command = [needs.tool("go", "see https://go.dev/dl"), "build", "-trimpath", "-o", str(program), package]
    subprocess.run(command, cwd=ROOT / "go", env={**os.environ, "GOTOOLCHAIN": "auto"}, check=True)
    return program
