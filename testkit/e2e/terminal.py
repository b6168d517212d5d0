"""Runs `berth` on a pseudo-terminal, and reads what appears there."""

import os
import pty
import select
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from testkit.e2e.process import DEADLINE, environment

PROGRAM = (
    "import signal; signal.signal(signal.SIGINT, signal.default_int_handler);"  # a background job inherits SIG_IGN
    "from berth.cli import main; main()"
)


@dataclass
class Screen:
    """A running command, and all that it has printed."""

    command: subprocess.Popen[bytes]
    terminal: int
    shown: bytes = b""

    def until(self, text: bytes) -> None:
        """Read until `text` has appeared."""
        while text not in self.shown:
            assert select.select([self.terminal], [], [], DEADLINE)[0], self.shown
            self.shown += os.read(self.terminal, 65536)


@contextmanager
def on_terminal(line: str, server: str, **variables: str) -> Iterator[Screen]:
    """Run `berth` with all three streams on a new terminal."""
    ours, its = pty.openpty()
    env = {**environment(), "BERTH_SERVER": server, "NO_COLOR": "", **variables}
    words = [sys.executable, "-c", PROGRAM, *line.split()]
    with subprocess.Popen(words, stdin=its, stdout=its, stderr=its, env=env) as command:
        try:
            yield Screen(command, ours)
        finally:
            command.kill()
            os.close(ours)
            os.close(its)
