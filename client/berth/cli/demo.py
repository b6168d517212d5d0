"""`berth demo`: serves the example cluster that is part of the package.

The cluster is `demo.yaml`, beside this file. Without --ui, the server replaces this process. With --ui, the server is a
child process, and this process serves the web pages.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterable, Iterator
from importlib.util import find_spec
from pathlib import Path
from threading import Thread
from typing import Any

import click

from berth.cli import ui_extra
from berth.cli.connection.session import Session
from berth.cli.connection.settings import DEFAULT_SERVER, Settings
from berth.cli.failures import CliError
from berth.cli.output.terminal import Progress
from berth.cli.ui import no_browser_option, port_option
from berth.embedded import MISSING

_EXAMPLES = """\b
Examples:
  berth demo                            then, in another terminal: berth why -A
  berth demo --ui                       show it in a browser
  berth demo --listen 127.0.0.1:50052
"""


@click.command(epilog=_EXAMPLES)
@click.option("--listen", default=DEFAULT_SERVER, show_default=True, metavar="HOST:PORT", help="Address to serve on.")
@click.option("--ui", is_flag=True, help="Show the cluster on a web page instead of in the terminal.")
@port_option
@no_browser_option
def demo(listen: str, port: int | None, *, ui: bool, no_browser: bool) -> None:
    """Serve an example cluster in which Runs and Pods start and end, until Ctrl-C."""
    if not ui and (no_browser or port is not None):
        raise click.UsageError("--port and --no-browser go with --ui")
    if find_spec("grpc_health") is None:  # the extra [server] installs this package
        raise CliError(MISSING)
    cluster = Path(__file__).with_suffix(".yaml")
    command = [sys.executable, "-m", "berth_server", "serve", "--cluster", str(cluster), "--play", "--listen", listen]
    if ui:
        _serve_with_ui(command, port, browser=not no_browser)
    else:
        os.execv(sys.executable, [*command, "--welcome"])  # noqa: S606 - our own server


def _serve_with_ui(command: list[str], port: int | None, *, browser: bool) -> None:
    """Run the server as a child process, and the web page as its client."""
    pages = ui_extra.import_ui_module("server")
    flags = ["--metrics-listen", "off", "--log-format", "json", "--log-level", "info"]
    with subprocess.Popen([*command, *flags], stdout=subprocess.PIPE, text=True) as server:  # noqa: S603 - our own server
        assert server.stdout is not None
        log_records = _parse_log(server.stdout)
        log_reader = Thread(target=_discard_log, args=(log_records,))
        try:
            with Progress("starting the example cluster"):
                address = _wait_for_address(log_records)
            if address is None:
                raise click.exceptions.Exit(server.wait() or 1)  # the server has printed the reason

            log_reader.start()
            session = Session(Settings(server=address), timeout=10.0)
            pages.run(session, namespace="", port=port, browser=browser)  # shows all namespaces, until Ctrl-C
        finally:
            server.terminate()
            if log_reader.is_alive():
                log_reader.join()


def _parse_log(lines: Iterable[str]) -> Iterator[Any]:
    for line in lines:
        if line.startswith("{"):
            yield json.loads(line)


def _wait_for_address(log_records: Iterator[Any]) -> str | None:
    """Read the log until the server says where it listens. Return None if the log ends first, after a failed start."""
    for record in log_records:
        if record["msg"] == "serving":
            address: str = record["listen"][0]
            return address
    return None


def _discard_log(log_records: Iterator[Any]) -> None:
    """Read the rest of the log, because the server would block if its log filled the pipe."""
    for _ in log_records:
        pass
