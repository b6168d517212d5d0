"""The command `berth-server`. Flags here say what they are for; what they mean is checked in `config`."""

import os
import signal
import sys
from collections.abc import Mapping
from importlib import import_module
from types import FrameType
from typing import Any

import click


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(package_name="berth-scheduler")
def main() -> None:
    """Place Runs on warm Runtime Pods, and answer where anything would go and why."""


class _Serve(click.Command):
    """The command, but that click takes `--play=-5s` for `--play` and an option -5."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Let a negative duration reach those who judge it."""
        return super().parse_args(ctx, [each.replace("--play=-", "--play= -", 1) for each in args])


_EXAMPLES = """\b
Examples:
  berth-server serve --cluster examples/quickstart.yaml --play --show
  kubectl get nodes,pods,runs -A -o json | berth-server serve --cluster - --show
  berth-server serve --listen unix:///run/berth.sock --role reader
"""


@main.command(cls=_Serve, epilog=_EXAMPLES)
@click.option(
    "--cluster", metavar="kubernetes|FILE|DIR|-", help="A live cluster (default), or manifests: - is standard input."
)
@click.option(
    "--listen",
    metavar="ADDRESS",
    multiple=True,
    help="host:port or unix:///path; repeatable (default 127.0.0.1:50051).",
)
@click.option("--metrics-listen", metavar="ADDRESS|off", help="host:port of the metrics (default 127.0.0.1:9464).")
@click.option("--driver", metavar="in-process|off", help="Whether this server places what waits (default in-process).")
@click.option("--role", metavar="scheduler|reader", help="A reader answers and never writes (default scheduler).")
@click.option(
    "--as-of", metavar="INSTANT", help="When a cluster from files is judged, or now (default: its newest heartbeat)."
)
@click.option(
    "--play",
    metavar="[DURATION]",
    is_flag=False,
    flag_value="true",
    help="Bring a cluster from files to life; Runs last 20s, or so long.",
)
@click.option("--config", metavar="FILE", help="The configuration file.")
@click.option("--log-format", metavar="json|text", help="Default: text on a terminal.")
@click.option("--reflection", metavar="true|false", help="Whether grpcurl can list services (default true).")
@click.option(
    "--kubeconfig", metavar="FILE", help="The kubeconfig file (default: KUBECONFIG, the Pod's own, ~/.kube/config)."
)
@click.option("--context", metavar="NAME", help="The context in it (default: its current one).")
@click.option("--events", metavar="on|off", help="Whether Kubernetes Events are written (default on).")
@click.option("--log-decisions", metavar="on|off", help="Whether every decision is logged, with its id (default off).")
@click.option(
    "--rescue-scheduled",
    metavar="on|off",
    help="Whether Runs whose Pod went before they began go back to the queue (default on).",
)
@click.option("--traces", metavar="otlp|off", help="Where spans go (default off); otlp needs the extra otel.")
@click.option(
    "--leader-elect", metavar="on|off", help="Whether replicas on a real cluster elect one that decides (default on)."
)
@click.option("--lease-name", metavar="NAME", help="Name of the Lease by which they do (default berth).")
@click.option("--lease-namespace", metavar="NAME", help="Its namespace (default: the Pod's own, else default).")
@click.option(
    "--advertise",
    metavar="ADDRESS",
    help="host:port at which the others are to call this replica (default: as it listens).",
)
@click.option(
    "--tls-cert-file",
    metavar="FILE",
    help="The certificate of the server, and its chain (PEM); read again when it changes.",
)
@click.option("--tls-key-file", metavar="FILE", help="Its key (PEM).")
@click.option(
    "--tls-client-ca-file", metavar="FILE", help="Authorities (PEM): callers must have a certificate of one of them."
)
@click.option(
    "--health-listen", metavar="ADDRESS", help="host:port without TLS for grpc.health.v1 alone, as kubelet asks."
)
@click.option(
    "--metrics-token-file",
    metavar="FILE",
    help="A token that whoever reads the metrics must send; read at each scrape.",
)
@click.option(
    "--metrics-tls", metavar="on|off", help="Metrics over TLS, with the certificate of the server (default off)."
)
@click.option("--auth", metavar="kubernetes|none", help="Who judges callers (default kubernetes with TLS, else none).")
@click.option("--show", is_flag=True, default=None, help="Print where everything is once it is served.")
def serve(**flags: Any) -> None:
    """Serve until Ctrl-C."""
    _run(flags, "serve")


def _doctor(**flags: Any) -> None:
    _run(flags, "doctor")


main.add_command(
    _Serve(
        "doctor",
        params=serve.params,
        callback=_doctor,
        help="Tell whether a server with these flags would work on its cluster, and what to do if not.",
    )
)


def _run(flags: Mapping[str, Any], command: str) -> None:
    _end_at_once_on_signals()
    # Imported late: gRPC and numpy take most of a second, in which Ctrl-C must be heard and --help need not wait.
    run = getattr(import_module(f"berth_server.app.{command}"), command)
    from berth_server.app.wiring import StartError  # noqa: PLC0415
    from berth_server.config.faults import ConfigError  # noqa: PLC0415
    from berth_server.config.settings import resolve  # noqa: PLC0415

    try:
        settings, config = resolve(flags, os.environ)
        for warning in config.warnings:
            click.echo(f"berth-server: warning: {settings.config}: {warning}", err=True)
        run(settings, config)
    except (ConfigError, StartError) as error:
        for line in str(error).splitlines():
            click.echo(f"berth-server: {line}", err=True)
        sys.exit(1)


@main.command()
@click.option("--target", metavar="ADDRESS", help="host:port or unix:///path of the server (default 127.0.0.1:50051).")
@click.option(
    "--lease",
    metavar="SECONDS",
    help="Seconds after which others get what this driver took and did not end (default 30).",
)
@click.option("--tls-ca-file", metavar="FILE", help="Authorities (PEM) of the server's certificate; not given: no TLS.")
@click.option("--tls-cert-file", metavar="FILE", help="This driver's certificate (PEM), where the server wants one.")
@click.option("--tls-key-file", metavar="FILE", help="Its key (PEM).")
@click.option(
    "--token-file",
    metavar="FILE",
    help="A service account token for a server that asks who calls; read again each minute.",
)
@click.option("--log-format", metavar="json|text", help="Default: text on a terminal.")
def drive(**flags: Any) -> None:
    """Place what a server hands out, until Ctrl-C. Any number of these share one queue; none needs the cluster."""
    _end_at_once_on_signals()
    from berth_server.app.drive import drive as run_driver  # noqa: PLC0415 -- see serve
    from berth_server.config.drive import resolve  # noqa: PLC0415
    from berth_server.config.faults import ConfigError  # noqa: PLC0415

    try:
        settings = resolve(flags, os.environ)
    except ConfigError as error:
        for line in error.faults:
            click.echo(f"berth-server: {line}", err=True)
        sys.exit(1)
    run_driver(settings)


def _end_at_once_on_signals() -> None:
    """Until something is served there is nothing to end in order.

    The system ends us itself, so that no long read or import delays it. Only process 1, as we are in a container, it
    does not: there a handler is needed.
    """

    def end(number: int, _frame: FrameType | None) -> None:
        os._exit(128 + number)

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, end if os.getpid() == 1 else signal.SIG_DFL)


if __name__ == "__main__":
    main()
