"""`berth workload lint` as a process, with stdin closed or with stdout not a terminal."""

import subprocess
import sys
from pathlib import Path

import pytest

BERTH = Path(sys.executable).with_name("berth")

pytestmark = pytest.mark.e2e


def test_closed_standard_input() -> None:
    """It prints a one-line error and exits with 2, without a traceback."""
    done = subprocess.run(  # noqa: S602 - the shell closes the descriptor
        f"'{BERTH}' workload lint - <&-", shell=True, capture_output=True, text=True, check=False, timeout=60
    )
    assert (done.returncode, done.stdout) == (2, "stdin: is closed\n")
    assert done.stderr == "1 object: 0 ok, 0 refused, 1 unreadable\n"


def test_no_colours_without_a_terminal() -> None:
    command = [str(BERTH), "workload", "lint", "-"]
    done = subprocess.run(  # noqa: S603 - our own program
        command, input="kind: PodGroup\n", capture_output=True, text=True, check=False, timeout=60
    )
    assert done.stdout == (
        "stdin:1: PodGroup/#1: apiVersion: is missing; write `apiVersion: scheduling.k8s.io/v1beta1`\n"
    )
