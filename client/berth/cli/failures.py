"""How a command ends that did not come to its answer: one line on standard error, and an exit code.

0: done. 1: failed. 2: the command line is wrong. 3: nothing fits, if --exit-code asks for that.
"""

from typing import TYPE_CHECKING, Final

import click

if TYPE_CHECKING:
    from berth.errors import BerthError

UNSCHEDULABLE: Final = 3


class CliError(click.ClickException):
    """Something that the caller can mend, in one line."""

    exit_code = 1

    def show(self, file: object = None) -> None:  # noqa: ARG002 - click's signature
        """Print it."""
        click.echo(f"error: {self.message}", err=True)


class CommandLineError(CliError):
    """The command line is wrong."""

    exit_code = 2


class ServerError(CliError):
    """What the server said. `reason`: its own word, empty if the call did not get as far."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(message)
        self.reason = reason

    def show(self, file: object = None) -> None:  # noqa: ARG002 - click's signature
        """Print it as kubectl does."""
        click.echo(f"Error from server ({self.reason}): {self.message}", err=True)


def failure_of(error: "BerthError", server: str, *, embedded: bool = False) -> CliError:
    """Translate the error of a call; what did not get to the server says how to name another."""
    message = " ".join(error.message.split())
    if error.reason:
        return ServerError(error.reason, message)
    code = error.code.name
    direct = "" if embedded else ", or read without a server: --cluster kubernetes"
    if code == "UNAVAILABLE":
        return CliError(f"no answer from {server} ({message}); choose a server with --server or BERTH_SERVER{direct}")
    if code == "DEADLINE_EXCEEDED":
        return CliError(f"{server} did not answer in time; raise --timeout{direct}")
    if code == "UNIMPLEMENTED":
        return CliError(f"{server} does not support this call ({message}); check that it is a current Berth server")
    return ServerError(code, message)
