"""What a type checker says about programs that use the SDK."""

import subprocess
import sys

import pytest

from testkit.paths import ROOT


@pytest.mark.slow
def test_mypy_accepts_the_gateway_and_reports_only_a_name_that_the_sdk_lacks(tmp_path):
    program = tmp_path / "program.py"
    program.write_text("import berth\n\nprint(berth.NotPlacedError, berth.deadline, berth.AsyncClient)\n")
    command = [sys.executable, "-m", "mypy", "--no-error-summary", str(program), "examples/gateway.py"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)  # noqa: S603 - our own files
    (error,) = done.stdout.splitlines()
    assert 'has no attribute "AsyncClient"' in error
