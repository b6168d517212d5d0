"""`berth` as a process on a pseudo-terminal: live output, keys, Ctrl-C, colours, progress."""

import os
import signal
import socket
import termios
from collections.abc import Iterator
from pathlib import Path

import pytest

from testkit.cli import berth
from testkit.e2e.process import DEADLINE, process, serving
from testkit.e2e.terminal import on_terminal
from testkit.paths import QUICKSTART

CYAN = b"\x1b[36m"


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    """The address of a server whose driver is off."""
    with serving("--driver", "off") as (_, where):
        yield where


@pytest.mark.costly
@pytest.mark.parametrize(
    ("no_color", "name"),
    [pytest.param("", "train-vision-1", id="colours"), pytest.param("1", "train-vision-2", id="NO_COLOR")],
)
def test_top_updates_and_restores_the_terminal(address: str, no_color: str, name: str) -> None:
    """A new decision appears on screen, and the q key quits."""
    with on_terminal("top -n data --interval 0.3", address, NO_COLOR=no_color) as screen:
        screen.until(b"WAITING")
        assert berth("plan", name, "-n", "data", "-s", address).exit_code == 0
        screen.until(name.encode())
        os.write(screen.terminal, b"q")
        screen.until(b"\x1b[?1049l")
        assert screen.command.wait(DEADLINE) == 0
        assert termios.tcgetattr(screen.terminal)[3] & termios.ECHO
        assert (CYAN in screen.shown) is not bool(no_color)


@pytest.mark.costly
def test_get_watches_until_ctrl_c(address: str) -> None:
    """A bind shows as a modified row."""
    with on_terminal("get runs etl-orders -n data -w", address) as screen:
        screen.until(b"ADDED")
        assert berth("bind", "etl-orders", "python-1", "-n", "data", "-s", address).exit_code == 0
        screen.until(b"MODIFIED   etl-orders")
        screen.command.send_signal(signal.SIGINT)
        assert screen.command.wait(DEADLINE) == 0


@pytest.mark.slow
def test_a_watch_of_decisions_survives_its_server(sockets: Path) -> None:
    """The watch reconnects to the restarted server, and warns that decisions may have been missed."""
    address = f"unix://{sockets / 's'}"
    flags = ("--cluster", str(QUICKSTART), "--listen", address, "--metrics-listen", "off")
    with process(*flags) as first:
        first.until_serving()
        with on_terminal("watch decisions -n web", address) as screen:
            screen.until(b"RESERVED")
            first.signal(signal.SIGKILL)
            screen.until(b"reconnecting")
            with process(*flags):
                screen.until(b"decisions may have been missed")


@pytest.mark.costly
def test_a_slow_call_shows_progress() -> None:
    """The progress line is erased before the error is printed."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        with on_terminal("get runs --timeout 50s", address) as screen:
            screen.until(f"waiting for {address}".encode())
            silent.close()
            screen.until(b"\r\x1b[Kerror: no answer")
