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

# pip installs this script even without the extra `server`. Only that extra brings grpc_health, so its absence shows
# that the extra is missing. Other extras may have brought click and YAML.
if find_spec("grpc_health") is None:
    sys.exit(f"error: {missing('berth-server', 'server')}")

import click

from berth_server.config import drive as drive_settings
from berth_server.config import guard as guard_settings
from berth_server.config.faults import ConfigError
from berth_server.config.options import flag_of, options_of
from berth_server.config.settings import Settings


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(package_name="berth-scheduler")
def main() -> None:
    """Schedule Runs and Pods, and explain where they would go and why."""
    # gRPC's core writes to standard error in a format of its own, such as for each client that forgets TLS.
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")


class _CommandWithPlay(click.Command):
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


def _options_for(settings_class: type[Any]) -> list[click.Parameter]:
    """Return a command-line option for each setting. An option that is not given is None."""
    options: list[click.Parameter] = []
    for name, setting in options_of(settings_class).items():
        options.append(click.Option([flag_of(name)], default=None, **setting.click))
    return options


@main.command(cls=_CommandWithPlay, params=_options_for(Settings), epilog=_EXAMPLES)
def serve(**flags: Any) -> None:
    """Run the server until Ctrl-C."""
    _require_uvloop()
    _run_command(flags, "serve")


@main.command(cls=_CommandWithPlay, params=_options_for(Settings))
def doctor(**flags: Any) -> None:
    """Check that `serve` would work with the same flags.

    Pass the flags and credentials that the server uses. Each problem comes with a suggested fix.
    """
    _run_command(flags, "doctor")


@main.command(cls=_CommandWithPlay, params=_options_for(Settings))
def untaint(**flags: Any) -> None:
    """Remove the taints that preemption has left on Nodes.

    A leader does that by itself. Run this if you uninstall Berth after a crash, with preemption.taintNodes set.
    """
    _run_command(flags, "untaint")


@main.command(params=_options_for(drive_settings.DriveSettings))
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
        _exit_with_error(error)


@main.command(params=_options_for(guard_settings.GuardSettings))
def guard(**flags: Any) -> None:
    """Make evictions and rollouts wait for Runs.

    This admission webhook closes a Runtime Pod to new work, and delays its removal until its tasks, sessions and jobs
    have ended. The chart runs it wherever Berth places Runs.
    """
    _require_uvloop()
    _end_at_once_on_signals()
    from berth_server.app.errors import StartError  # noqa: PLC0415
    from berth_server.app.guard import guard as run_guard  # noqa: PLC0415

    try:
        run_guard(guard_settings.resolve(flags, os.environ))
    except (ConfigError, StartError) as error:
        _exit_with_error(error)


_FILE_OPTION: dict[str, Any] = {"metavar": "FILE", "default": ""}


@main.command("extender-config", cls=_CommandWithPlay, params=_options_for(Settings))
@click.option(
    "--url", default="", metavar="URL", help="Where kube-scheduler reaches the extender (default: its address)."
)
@click.option("--ignorable", is_flag=True, help="Let kube-scheduler go on, without the guard, when a call fails.")
@click.option(
    "--server-name", default="", metavar="NAME", help="The name in Berth's certificate (default: the URL's host)."
)
@click.option("--scheduler-ca-file", **_FILE_OPTION, help="kube-scheduler's path to the CA of Berth's certificate.")
@click.option("--scheduler-cert-file", **_FILE_OPTION, help="kube-scheduler's path to its client certificate.")
@click.option(
    "--scheduler-key-file", **_FILE_OPTION, help="kube-scheduler's path to the key of its client certificate."
)
@click.option(
    "--scheduler-kubeconfig", **_FILE_OPTION, help="kube-scheduler's path to its kubeconfig (default: in-cluster)."
)
def extender_config(**flags: Any) -> None:
    """Print kube-scheduler's configuration for the extender.

    Pass the flags of `serve`, including --extender-listen. The flags after --show describe kube-scheduler's side.
    """
    setting_names = options_of(Settings)
    server_flags = {name: value for name, value in flags.items() if name in setting_names}
    scheduler_flags = {name: value for name, value in flags.items() if name not in setting_names}
    _run_command(server_flags, "extender_config", **scheduler_flags)


def _run_command(flags: Mapping[str, Any], command: str, **extra_arguments: Any) -> None:
    """Resolve the settings, and call the function `command` of the module `berth_server.app.<command>`.

    A problem that the operator can fix ends the process with the exit code 1.
    """
    _end_at_once_on_signals()
    # numpy would start a thread for each core, which spins for a while. Berth does no linear algebra.
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
    gc.set_threshold(100_000)  # imports make little garbage; `serve` sets its own threshold once it has started

    module = import_module(f"berth_server.app.{command}")
    run = getattr(module, command)
    from berth_server.app.errors import StartError  # noqa: PLC0415
    from berth_server.config.resolve import resolve  # noqa: PLC0415

    try:
        settings, config = resolve(flags, os.environ)
        if command != "serve":  # `serve` writes the warnings to its log
            for warning in config.warnings:
                click.echo(f"berth-server: warning: {warning}", err=True)
        run(settings, config, **extra_arguments)
    except (ConfigError, StartError) as error:
        _exit_with_error(error)


def _require_uvloop() -> None:
    if find_spec("uvloop") is None:
        sys.exit("berth-server: needs uvloop, which runs on Linux and macOS; on Windows, use WSL")


def _exit_with_error(error: Exception) -> NoReturn:
    for line in str(error).splitlines():
        click.echo(f"berth-server: {line}", err=True)
    sys.exit(1)


def _end_at_once_on_signals() -> None:
    """Exit immediately on SIGINT and SIGTERM: before the server starts, there is nothing to shut down.

    The default action is not delayed by a long read or import. PID 1 in a container has no default action, and needs
    a handler.
    """

    def end(number: int, _frame: FrameType | None) -> None:
        os._exit(128 + number)  # the exit code that shells report for a signal

    handler = end if os.getpid() == 1 else signal.SIG_DFL
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, handler)


if __name__ == "__main__":
    main()
