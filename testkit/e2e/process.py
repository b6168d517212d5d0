"""Runs berth-server as a process: starts it with flags, waits for its log lines, and stops it with signals.

Every wait has a deadline, and none uses sleep.
"""

import json
import os
import queue
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from testkit.paths import QUICKSTART, ROOT

COMMAND = str(Path(sys.executable).parent / "berth-server")
ANY_PORT = "127.0.0.1:0"
DEADLINE = 60
"""In seconds, like all deadlines here. It is generous, so that only a hang reaches it."""


def environment() -> dict[str, str]:
    """Return this process's environment without the BERTH_ variables, which would configure the server."""
    return {name: value for name, value in os.environ.items() if not name.startswith("BERTH_")}


def resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text(encoding="ascii").split()[1]) * os.sysconf("SC_PAGE_SIZE")


class Process:
    """A running `berth-server VERB` process. Its stdin is a pipe that stays open until `close`."""

    def __init__(self, *flags: str, wrapper: Sequence[str] = (), verb: str = "serve") -> None:
        self._stderr = tempfile.TemporaryFile("w+")  # noqa: SIM115 -- closed by close
        self._lines: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        self.said: list[str] = []
        self.listen: list[str] = []
        self.popen = subprocess.Popen(
            [*wrapper, COMMAND, verb, *flags],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._stderr,
            text=True,
            env=environment(),
            cwd=ROOT,
        )
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        assert self.popen.stdout is not None
        for line in self.popen.stdout:
            self._lines.put(line)
        self._lines.put(None)

    def line(self, deadline: float = DEADLINE) -> str | None:
        """Return the next line of stdout, None at its end. Raises queue.Empty after the deadline."""
        line = self._lines.get(timeout=deadline)
        if line is not None:
            self.said.append(line.rstrip("\n"))
        return line

    def until(self, message: str, deadline: float = DEADLINE) -> dict[str, Any]:
        """Wait for the JSON log line with this message, and return it."""
        while (line := self.line(deadline)) is not None:
            if line.startswith("{") and (said := json.loads(line))["msg"] == message:
                return dict(said)
        raise AssertionError(f"the server ended without saying {message!r}: {self.said[-5:]} {self.stderr()}")

    def until_serving(self) -> str:
        """Return the first address that it listens on, once it serves; all of them are in `listen`."""
        self.listen = self.until("serving")["listen"]
        return self.listen[0]

    def warnings(self) -> list[dict[str, Any]]:
        """Return the warnings and errors so far, of both outputs. Every line must be JSON."""
        with suppress(queue.Empty):
            while self.line(deadline=0) is not None:
                pass
        lines = map(json.loads, (*self.said, *self.stderr().splitlines()))
        return [line for line in lines if line["level"] in {"warning", "error"}]

    def signal(self, number: signal.Signals) -> None:
        self.popen.send_signal(number)

    def exit_code(self) -> int:
        """Wait until the process exits, and return its exit code."""
        while self.line() is not None:
            pass
        return self.popen.wait(DEADLINE)

    def stderr(self) -> str:
        """Return everything written to stderr so far."""
        self._stderr.seek(0)
        return self._stderr.read()

    def close(self) -> None:
        """Kill the process if it is still running, and close its pipes."""
        self.popen.kill()
        self.popen.wait(DEADLINE)
        self._reader.join(DEADLINE)
        assert self.popen.stdin is not None
        assert self.popen.stdout is not None
        self.popen.stdin.close()
        self.popen.stdout.close()
        self._stderr.close()


@contextmanager
def process(*flags: str, wrapper: Sequence[str] = (), verb: str = "serve") -> Iterator[Process]:
    """Start berth-server with flags, and always kill it afterwards.

    `wrapper` is a command prefix that runs the server.
    """
    started = Process(*flags, wrapper=wrapper, verb=verb)
    try:
        yield started
    finally:
        started.close()


@contextmanager
def serving(*flags: str, cluster: Path = QUICKSTART) -> Iterator[tuple[Process, str]]:
    """Serve a cluster on a free port, and yield the process and that address once it serves."""
    with process("--cluster", str(cluster), "--listen", ANY_PORT, "--metrics-listen", "off", *flags) as started:
        yield started, started.until_serving()


@contextmanager
def short_directory() -> Iterator[Path]:
    """Create a directory for Unix sockets. pytest's temporary paths can exceed the length limit of a socket path."""
    with tempfile.TemporaryDirectory(prefix="berth-") as name:
        yield Path(name)
