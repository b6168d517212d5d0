"""`berth version`: prints the client's version, and the server's version or the reason why there is no server."""

from importlib.metadata import version as version_of

import click

from berth.cli.arguments import options
from berth.cli.connection.session import Session
from berth.cli.output.printing import print_line
from berth.cli.output.table import printable
from berth.revision import revision

_EXAMPLES = """\b
Examples:
  berth version --client
  berth version -s berth.example.com:50051
"""


@click.command(epilog=_EXAMPLES)
@click.option("--client", "client_only", is_flag=True, help="Print only the client version; do not call a server.")
@options.pass_read_session
def version(session: Session, *, client_only: bool) -> None:
    """Print the version of this program and of the server."""
    print_line(f"client: {version_of('berth-scheduler')}{_built_from(revision())}")
    if client_only:
        return
    # `kubectl berth` falls back to reading the cluster itself if it finds no server for that cluster.
    if session.kubernetes is not None and session.kubernetes.is_fallback:
        print_line("server: none found, so other commands read the cluster of your kubeconfig")
        return
    if session.finds_no_server:  # the user chose no server, and none listens at the default address
        print_line(f"server: none at {session.settings.server}; choose one with --server or BERTH_SERVER")
        return
    if session.cluster:
        print_line("server: none, because --cluster answers in this process")
        return
    info = session.call(lambda client: client.server_info())
    role = "leader" if info.leader else "not the leader"
    print_line(f"server: {info.version} (instance {info.instance}, {role}){_built_from(info.revision)}")
    if info.brake:
        print_line(f"placement is paused: {info.brake}")


def _built_from(commit: str) -> str:
    return f" built from {printable(commit)}" if commit else ""
