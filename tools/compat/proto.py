"""Runs `buf breaking` against a committed image of the proto files, so that it needs no git history."""

import subprocess
import sys
from pathlib import Path
from typing import Final

from tools.compat.snapshot import ROOT, SNAPSHOTS

_IMAGE: Final = str(SNAPSHOTS / "proto.binpb")
_FOUND_VIOLATIONS: Final = 100
"""The exit code of `buf breaking` when it finds violations."""


def breaking_changes() -> list[str]:
    """Return the changes that break clients of the image."""
    lines = _buf("breaking", ".", "--against", _IMAGE)
    # Drop the file, line and column, so that an entry of accepted.toml still matches after an edit further up.
    return [line.split(":", 3)[-1] for line in lines]


def save() -> None:
    """Write the image."""
    _buf("build", "--exclude-source-info", "--output", _IMAGE)


def _buf(*arguments: str) -> list[str]:
    command = [str(Path(sys.executable).with_name("buf")), *arguments]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)  # noqa: S603 - fixed
    if result.returncode and not (result.returncode == _FOUND_VIOLATIONS and result.stdout):
        raise SystemExit(f"compat: buf {arguments[0]} failed: {result.stderr}")
    return result.stdout.splitlines()
