"""The options that `simulate`, `why` and `plan` share for reading workloads, and the exit code of their answers."""

import os
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

import click

from berth.cli.failures import UNCERTAIN, UNSCHEDULABLE, CliError, ServerError
from berth.cli.session import Session
from berth.cli.settings import config_path
from berth.cli.table import printable, some

if TYPE_CHECKING:
    from berth.application import Application
    from berth.errors import BerthError

F = TypeVar("F", bound=Callable[..., Any])


def workload_options(command: F) -> F:
    """Add -f, -R, --kinds and --strict."""
    for option in (
        click.option("--strict", is_flag=True, help="Exit with 4 on a caveat or a warning."),
        click.option("--kinds", default="", metavar="FILE", help="Descriptions of your own workload kinds."),
        click.option("-R", "--recursive", is_flag=True, expose_value=False, help="Read subdirectories (the default)."),
        click.option(
            "-f", "--filename", "files", multiple=True, metavar="FILE|DIR|-", help="Manifests to place. Repeatable."
        ),
    ):
        command = option(command)
    return command


def application_of(session: Session, files: Sequence[str], kinds: str, *, required: bool = True) -> "Application":
    """Read the files, and print the warnings and the count of skipped objects. Raises CliError."""
    from berth import application  # noqa: PLC0415 - imports protobuf and yaml

    if not files:
        return application.Application()
    kinds = kinds or default_kinds(os.environ)
    stdin = getattr(sys.stdin, "buffer", None)
    try:
        found = application.read(*files, namespace=session.settings.namespace, kinds=kinds, stdin=stdin)
    except application.InputError as error:
        raise CliError(str(error)) from None
    for warning in found.warnings:
        click.echo(f"warning: {warning}", err=True)
    if total := found.skipped.total():
        counts = some([f"{count} {kind}" for kind, count in found.skipped.most_common()], 100)
        what = "object that needs" if total == 1 else "objects that need"
        click.echo(printable(f"note: skipped {total} {what} no capacity: {counts}"), err=True)
    if required and not found.entries:
        raise CliError(f"{', '.join(files)}: found no objects to place")
    return found


def default_kinds(environment: Mapping[str, str]) -> str:
    """Return the path of the user's kinds.yaml, or an empty string if there is none."""
    usual = config_path(environment).with_name("kinds.yaml")
    return str(usual) if usual.is_file() else ""


def located(application: "Application", error: "BerthError", first_step: int = 0) -> CliError:
    """Convert an error about the request into one that names the file, the line and the object."""
    original = " ".join(error.message.split())
    if (message := application.located(original, first_step)) != original:
        return CliError(printable(message))
    return ServerError(error.reason or error.code.name, printable(message))


def warn_of_invalid_fields(application: "Application", messages: Sequence[str]) -> bool:
    """Print the file and line of each field that an answer calls invalid, and return whether there is one.

    `messages` has the answer about each step.
    """
    lines = application.invalid_fields(messages)
    for line in lines:
        click.echo(f"warning: {line}", err=True)
    return bool(lines)


def finish(data: Any, *, blocked: bool, exit_code: bool, strict: bool, warned: bool = False) -> None:
    """Exit with the code that the flags ask for. `data` is the answer as JSON."""
    if exit_code and blocked:
        raise click.exceptions.Exit(UNSCHEDULABLE)
    if strict and (warned or _has_caveats(data)):
        raise click.exceptions.Exit(UNCERTAIN)


def _has_caveats(data: Any) -> bool:
    if isinstance(data, dict):
        return isinstance(data.get("caveats"), list) or any(map(_has_caveats, data.values()))
    return isinstance(data, list) and any(map(_has_caveats, data))
