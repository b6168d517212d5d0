"""`berth demo`: serves the example cluster that is part of the package."""

import os
import sys
from importlib.util import find_spec
from pathlib import Path

import click

from berth.cli.failures import CliError
from berth.cli.settings import DEFAULT_SERVER
from berth.embedded import MISSING

_EXAMPLES = """\b
Examples:
  berth demo                            then, in another terminal: berth why -A
  berth demo --listen 127.0.0.1:50052
"""


@click.command(epilog=_EXAMPLES)
@click.option("--listen", default=DEFAULT_SERVER, show_default=True, metavar="HOST:PORT", help="Address to serve on.")
def demo(listen: str) -> None:
    """Serve an example cluster in which Runs and Pods start and end, until Ctrl-C."""
    if find_spec("grpc_health") is None:
        raise CliError(MISSING)
    cluster = Path(__file__).with_suffix(".yaml")
    flags = ["--cluster", str(cluster), "--play", "--show", "--listen", listen]
    os.execv(sys.executable, [sys.executable, "-m", "berth_server", "serve", *flags])  # noqa: S606 - our own server
