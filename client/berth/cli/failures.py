"""The errors of the CLI. Each prints one line on standard error and sets the exit code.

The exit codes are 0 for success, 1 for failure, 2 for a usage error, 3 if something does not fit, and 4 if the answer
has a caveat and --strict is set. `simulate`, `plan` and `preempt` give 3 by default, and other verbs with --exit-code.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

import click

from berth.cli.output.table import printable

if TYPE_CHECKING:
    from berth.errors import BerthError

# The exit codes of --exit-code and of --strict.
UNSCHEDULABLE: Final = 3
UNCERTAIN: Final = 4
_CONNECTION_ERRORS: Final = (
    ("Connection refused|No such file", "nothing listens there"),
    ("CERTIFICATE_VERIFY_FAILED", "its certificate is not from the CA in BERTH_CA_FILE"),
    ("Hostname Verification|not in peer certificate", "its certificate is for another name"),
    ("WRONG_VERSION_NUMBER", "that port does not use TLS: check it, or unset BERTH_CA_FILE"),
    ("http1.x|parsing HTTP/2", "that port does not serve gRPC"),
    (
        "failed to connect.*(Socket closed|Connection reset|Broken pipe)",
        "it closed the connection: a server with TLS needs BERTH_CA_FILE, and may need a client certificate",
    ),
)
"""Patterns in the errors of gRPC and OpenSSL, each with a plain explanation. gRPC has one code for all of them."""


class CliError(click.ClickException):
    """An error that the user can fix, with a one-line message."""

    exit_code = 1

    def show(self, file: object = None) -> None:  # noqa: ARG002 - click's signature
        """Print the error on standard error."""
        click.echo(printable(f"error: {self.message}"), err=True)


class CommandLineError(CliError):
    """The command line is wrong."""

    exit_code = 2


class ServerError(CliError):
    """An error that the server returned. `reason` is Berth's code, such as UNKNOWN_ITEM, or else the gRPC code."""

    def __init__(self, reason: str, message: str, doubt: str = "") -> None:
        """`doubt` says why an object that was not found may exist all the same."""
        super().__init__(message)
        self.doubt = doubt
        self.reason = reason

    def show(self, file: object = None) -> None:  # noqa: ARG002 - click's signature
        """Print the error in kubectl's format."""
        click.echo(printable(f"Error from server ({self.reason}): {self.message}"), err=True)


def failure_of(error: "BerthError", server: str, *, embedded: bool = False) -> CliError:
    """Convert an SDK error to a CLI error. Connection errors get a hint about the flags that may help.

    `server` names the server in the message. `embedded` is true if that server runs in this process, for --cluster.
    """
    if too_large := input_too_large(error):
        return too_large
    message = " ".join(error.message.split())
    if error.reason:  # only the server's own errors have a reason; the others come from gRPC
        return ServerError(error.reason, message)
    if is_leader_unreachable(error):
        return CliError(_explain_unreachable_leader(message, server))
    code = error.code.name
    cluster_hint = "" if embedded else ", or read without a server: --cluster kubernetes"
    if code == "UNAVAILABLE":
        cause = _explain_connection_error(message)
        return CliError(
            f"no answer from {server} ({cause}); choose a server with --server or BERTH_SERVER{cluster_hint}"
        )
    if code == "DEADLINE_EXCEEDED":
        return CliError(f"{server} did not answer in time; raise --timeout{cluster_hint}")
    if code == "UNIMPLEMENTED":
        return CliError(f"{server} does not support this call ({message}); check that it is a current Berth server")
    return ServerError(code, message)


def input_too_large(error: "BerthError") -> CliError | None:
    """Return an error that names the files of -f, if the request has exceeded a limit on its size."""
    context = click.get_current_context(silent=True)
    files = context.params.get("files") if context else None
    if not files:
        return None
    names = ", ".join("stdin" if file == "-" else file for file in files)
    if size := re.search(r"SERVER: Received message larger than max \(\d+ vs. (\d+)\)", error.message):
        return CliError(
            f"{names}: the manifests exceed the {int(size[1]) // 2**20} MiB of one request; give fewer or smaller ones"
        )
    if count := re.search(r"must have (?:\d+ to|at most) (\d+) entries, not (\d+)", error.message):
        return CliError(f"{names}: {count[2]} objects exceed the {count[1]} of one request; give fewer at a time")
    return None


def is_leader_unreachable(error: "BerthError") -> bool:
    """Whether a standby has answered, but the leader that it has named could not be reached."""
    return not error.reason and "leader_address" in error.metadata


def _explain_unreachable_leader(message: str, server: str) -> str:
    """Return the SDK's advice, without the words of gRPC. Behind a sidecar's socket, add the cause in plain words."""
    from berth.client.transport import GRPC_REPORTS  # noqa: PLC0415 - imports gRPC

    advice, _, cause = message.partition(GRPC_REPORTS)
    if not server.startswith("unix:"):
        return advice  # the standby has accepted the same TLS settings, so a hint about them would mislead
    return f"{advice} The cause: {_explain_connection_error(cause)}."


def _explain_connection_error(message: str) -> str:
    """Return a plain explanation of gRPC's message, or the message itself if none is known."""
    for pattern, explanation in _CONNECTION_ERRORS:
        if re.search(pattern, message):
            return explanation
    return message


@contextmanager
def skip_if_unavailable(notes: list[str], what: str) -> Iterator[None]:
    """Skip the rest of the `with` block if a call lacks a permission or a leader.

    `notes` then gets a line such as "Not shown: the queue (NO_LEADER).", where `what` is "the queue".
    """
    from berth.errors import BerthError  # noqa: PLC0415 - imports gRPC

    try:
        yield
    except BerthError as error:
        if error.reason not in ("PERMISSION_DENIED", "NOT_LEADER", "NO_LEADER"):
            raise
        notes.append(f"Not shown: {what} ({error.reason}).")


def is_not_watched(error: Exception) -> bool:
    """Whether a call failed because the server does not watch the kind of object that it is about."""
    return "not_watched" in getattr(error, "metadata", ())
