"""`berth ui`: parses the command line. `berth.ui.server` serves the pages."""

import click

from berth.cli import ui_extra
from berth.cli.arguments import options
from berth.cli.connection.session import Session

_EXAMPLES = """\b
Examples:
  berth ui                              the server of the current context
  berth ui --cluster kubernetes         your cluster, without a server
  berth ui --cluster dump.json          a dump, or manifests
"""
# `berth demo --ui` has these two options too.
port_option = click.option(
    "--port",
    type=click.IntRange(0, 65535),
    metavar="N",
    help="Port of the web page on 127.0.0.1.  [default: 8642, or any free port]",
)
no_browser_option = click.option("--no-browser", is_flag=True, help="Print the URL, and do not open a browser.")


@click.command(epilog=_EXAMPLES)
@click.option("-n", "--namespace", metavar="NAME", help="Namespace to show first.  [default: all]")
@port_option
@no_browser_option
@options.pass_read_session
def ui(session: Session, port: int | None, *, no_browser: bool) -> None:
    """Show the cluster, what waits and why on a read-only web page, until Ctrl-C."""
    # `pass_read_session` has moved -n into the session, where a missing -n becomes "default". The pages must show all
    # namespaces in that case, which they write as "", so the option is read as the user gave it.
    namespace = click.get_current_context().params["namespace"] or ""
    # `berth.ui.server` needs optional libraries, so it is imported only now, with a clear error if they are missing.
    web_server = ui_extra.import_ui_module("server")
    web_server.run(session, namespace=namespace, port=port, browser=not no_browser)
