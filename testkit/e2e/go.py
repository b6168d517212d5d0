"""Builds the Go programs of go/ for a test."""

import os
import subprocess
from pathlib import Path

from testkit.paths import ROOT
from testkit.programs import needs


def build(package: str, folder: Path, *flags: str) -> Path:
    """Build a package, such as ./example, and return the program."""
    program = folder / Path(package).name
    run("build", *flags, "-o", str(program), package)
    return program


def run(verb: str, *arguments: str) -> None:
    """Run a command of the Go tool in go/. Raises CalledProcessError if it fails."""
    # Use the same flags as `make proto`, to reuse the packages that it compiled.
    command = [needs.tool("go", "see https://go.dev/dl"), verb, "-trimpath", *arguments]
    subprocess.run(command, cwd=ROOT / "go", env={**os.environ, "GOTOOLCHAIN": "auto"}, check=True)
