"""The `berth-server` command. Its flags are declared in `config`.

Each command imports its implementation late. gRPC and numpy take most of a second to load: `--help` must not wait
for them, and Ctrl-C must work meanwhile.
"""

import gc
import os
import signal
import sys
from collections.abc import Mapping
from importlib import import_module
from importlib.util import find_spec
from types import FrameType
from typing import Any, NoReturn

from berth.extras import missing

# pip installs the script even without the extra. Another extra may have brought click and YAML, but none brings this.
if find_spec("grpc_health") is None:
    sys.exit(f"error: {missing('berth-server', 'server')}")

import click

from berth_server.config import drive as drive_settings
from berth_server.config.faults import ConfigError
from berth_server.config.options import flag_of, options_of
from berth_server.config.settings import Settings


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(package_name="berth-scheduler")
def main() -> None:
    """Schedule Runs and Pods, and explain where they would go and why."""
    # gRPC's core writes to standard error in a format of its own, such as for each client that forgets TLS.
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")


class _Serve(click.Command):
    """A command with `--play`. Click would read `--play=-5s` as `--play` and an unknown option -5."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Pass a negative duration on to validation, which has the better error."""
        return super().parse_args(ctx, [arg.replace("--play=-", "--play= -", 1) for arg in args])


_EXAMPLES = """\b
Examples:
  berth-server serve --cluster examples/quickstart.yaml --play --show
  kubectl get nodes,pods,runs -A -o json | berth-server serve --cluster - --show
  berth-server serve --listen unix:///run/berth.sock --role reader
"""


def _flags(settings: type[Any]) -> list[click.Parameter]:
    return [
        click.Option([flag_of(name)], default=None, **setting.click) for name, setting in options_of(settings).items()
    ]


@main.command(cls=_Serve, params=_flags(Settings), epilog=_EXAMPLES)
def serve(**flags: Any) -> None:
    """Run the server until Ctrl-C."""
    _require_uvloop()
    _run(flags, "serve")


@main.command(cls=_Serve, params=_flags(Settings))
def doctor(**flags: Any) -> None:
    """Check that `serve` would work with the same flags.

    Pass the flags and credentials that the server uses. Each problem comes with a suggested fix.
    """
    _run(flags, "doctor")


@main.command(cls=_Serve, params=_flags(Settings))
def untaint(**flags: Any) -> None:
    """Remove the taints that preemption has left on Nodes.

    A leader does that by itself. Run this if you uninstall Berth after a crash, with preemption.taintNodes set.
    """
    _run(flags, "untaint")


@main.command(params=_flags(drive_settings.DriveSettings))
def drive(**flags: Any) -> None:
    """Run the scheduling loop for a separate Berth server.

    This process, a driver, takes pending Runs and Pods from the server's queue and asks the server to place and bind
    them, until Ctrl-C. Several drivers can share one server. A driver needs no access to Kubernetes.
    """
    _require_uvloop()
    _end_at_once_on_signals()
    try:
        settings = drive_settings.resolve(flags, os.environ)
        from berth_server.app.drive import drive as run_driver  # noqa: PLC0415

        run_driver(settings)
    except ConfigError as error:
        _fail(error)


_FILE: dict[str, Any] = {"metavar": "FILE", "default": ""}


@main.command("extender-config", cls=_Serve, params=_flags(Settings))
@click.option(
    "--url", default="", metavar="URL", help="Where kube-scheduler reaches the extender (default: its address)."
)
@click.option("--ignorable", is_flag=True, help="Let kube-scheduler go on, without the guard, when a call fails.")
@click.option(
    "--server-name", default="", metavar="NAME", help="The name in Berth's certificate (default: the URL's host)."
)
@click.option("--scheduler-ca-file", **_FILE, help="kube-scheduler's path to the CA of Berth's certificate.")
@click.option("--scheduler-cert-file", **_FILE, help="kube-scheduler's path to its client certificate.")
@click.option("--scheduler-key-file", **_FILE, help="kube-scheduler's path to the key of its client certificate.")
@click.option("--scheduler-kubeconfig", **_FILE, help="kube-scheduler's path to its kubeconfig (default: in-cluster).")
def extender_config(**flags: Any) -> None:
    """Print kube-scheduler's configuration for the extender.

    Pass the flags of `serve`, including --extender-listen. The flags after --show describe kube-scheduler's side.
    """
    scheduler_flags = {name: flags.pop(name) for name in list(flags) if name not in options_of(Settings)}
    _run(flags, "extender_config", **scheduler_flags)


def _run(flags: Mapping[str, Any], command: str, **more: Any) -> None:
    """Resolve the settings, and call the function `command` of the module `berth_server.app.<command>`.

    `more` are further keyword arguments for that function. A problem that the operator can fix ends the process with 1.
    """
    _end_at_once_on_signals()
    # numpy would start a thread for each core, which spins for a while. Berth does no linear algebra.
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
    gc.set_threshold(100_000)  # imports make little garbage; `serve` sets its own threshold once it has started
    run = getattr(import_module(f"berth_server.app.{command}"), command)
    from berth_server.app.wiring import StartError  # noqa: PLC0415
    from berth_server.config.resolve import resolve  # noqa: PLC0415

    try:
        settings, config = resolve(flags, os.environ)
        if command != "serve":  # `serve` writes the warnings to its log
            for warning in config.warnings:
                click.echo(f"berth-server: warning: {warning}", err=True)
        run(settings, config, **more)
    except (ConfigError, StartError) as error:
        _fail(error)


def _require_uvloop() -> None:
    if find_spec("uvloop") is None:
        sys.exit("berth-server: needs uvloop, which runs on Linux and macOS; on Windows, use WSL")


def _fail(error: Exception) -> NoReturn:
    for line in str(error).splitlines():
        click.echo(f"berth-server: {line}", err=True)
    sys.exit(1)


def _end_at_once_on_signals() -> None:
    """Exit immediately on SIGINT and SIGTERM: before the server starts, there is nothing to shut down.

    The default action is not delayed by a long read or import. PID 1 in a container has no default action, and needs
    a handler.
    """

    def end(number: int, _frame: FrameType | None) -> None:
        os._exit(128 + number)

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, end if os.getpid() == 1 else signal.SIG_DFL)


if __name__ == "__main__":
    main()
