"""`berth demo`: serves the example cluster that is part of the package.

The cluster is `demo.yaml`, beside this file. Without --ui, the server replaces this process. With --ui, the server is a
child process, and this process serves the web pages.
"""

import json
import os
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from threading import Thread

import click

from berth.cli import ui_extra
from berth.cli.failures import CliError
from berth.cli.session import Session
from berth.cli.settings import DEFAULT_SERVER, Settings
from berth.cli.terminal import Progress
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
        _with_ui(command, port, browser=not no_browser)
    else:
        os.execv(sys.executable, [*command, "--welcome"])  # noqa: S606 - our own server


def _with_ui(command: list[str], port: int | None, *, browser: bool) -> None:
    """Run the server as a child process, and the web page as its client."""
    pages = ui_extra.import_ui_module("server")
    quiet = ["--metrics-listen", "off", "--log-format", "json", "--log-level", "info"]
    with subprocess.Popen([*command, *quiet], stdout=subprocess.PIPE, text=True) as server:  # noqa: S603 - our own server
        assert server.stdout is not None
        records = (json.loads(line) for line in server.stdout if line.startswith("{"))
        # The server would block if its log filled the pipe, so `all` reads the remaining records and drops them.
        discard = Thread(target=lambda: all(records))
        try:
            with Progress("starting the example cluster"):
                # The record "serving" lists the server's addresses. The log ends without it if the start fails.
                address = next((record["listen"][0] for record in records if record["msg"] == "serving"), None)
            if address is None:
                raise click.exceptions.Exit(server.wait() or 1)  # the server has printed the reason
            discard.start()
            session = Session(Settings(server=address), timeout=10.0)
            pages.run(session, namespace="", port=port, browser=browser)  # shows all namespaces, until Ctrl-C
        finally:
            server.terminate()
            if discard.is_alive():
                discard.join()
