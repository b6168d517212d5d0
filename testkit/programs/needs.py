"""Finds the external tools that tests need. A missing tool skips the test, but fails it in CI."""

import os
import shutil
from pathlib import Path
from typing import NoReturn

import pytest


def skip(why: str) -> NoReturn:
    """Skip the test, or in CI fail it."""
    if os.environ.get("CI", "").lower() in {"1", "true"}:
        pytest.fail(f"CI must not skip this: {why}")
    pytest.skip(why)


def find(name: str) -> str | None:
    """Return the path of a program from the repository's .venv, even under another Python, or else from PATH."""
    own = Path(__file__).parents[2] / ".venv" / "bin" / name
    return str(own) if os.access(own, os.X_OK) else shutil.which(name)


def tool(name: str, hint: str) -> str:
    """Return the path of a program, or skip the test. Mark such a test `programs`."""
    return find(name) or skip(f"{name} is not installed: {hint}")
