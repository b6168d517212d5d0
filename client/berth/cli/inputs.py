"""The options with which every verb reads manifests, and the exit code of its answer."""

import os
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from berth.cli.failures import UNCERTAIN, UNSCHEDULABLE, CliError, ServerError
from berth.cli.session import Session
from berth.cli.settings import config_path
from berth.cli.table import printable, some
from berth.cli.terminal import HAS_WARNED

if TYPE_CHECKING:
    from berth.application import Application
    from berth.errors import BerthError
    from berth.v1.resources_pb2 import Verdict

F = TypeVar("F", bound=Callable[..., Any])
TOLERATE: Final = "--tolerate-extended-resources"


def workload_options(command: F) -> F:
    """Add -f and the options that say how to read its files."""
    for option in (
        click.option("--strict", is_flag=True, help="Exit with 4 on a caveat or a warning."),
        click.option(
            TOLERATE,
            is_flag=True,
            expose_value=False,
            callback=lambda context, _, value: context.meta.update({TOLERATE: value}),
            help="Let Pods with GPUs tolerate the GPU taint, as many managed clusters do.",
        ),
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
        parsed = application.read(*files, namespace=session.settings.namespace, kinds=kinds, stdin=stdin)
    except application.InputError as error:
        raise CliError(str(error)) from None
    parsed = announced(parsed)
    if required and not parsed.entries:
        raise CliError(f"{', '.join(files)}: found no objects to place")
    return parsed


def announced(parsed: "Application") -> "Application":
    """Print the warnings and the count of skipped objects. Return the application as the options want it."""
    for warning in parsed.warnings:
        click.echo(f"warning: {warning}", err=True)
    if total := parsed.skipped.total():
        counts = some([f"{count} {kind}" for kind, count in parsed.skipped.most_common()], 100)
        what = "object that needs" if total == 1 else "objects that need"
        click.echo(printable(f"note: skipped {total} {what} no capacity: {counts}"), err=True)
    return parsed.tolerating_extended_resources() if click.get_current_context().meta.get(TOLERATE) else parsed


def default_kinds(environment: Mapping[str, str]) -> str:
    """Return the path of the user's kinds.yaml, or an empty string if there is none."""
    usual = config_path(environment).with_name("kinds.yaml")
    return str(usual) if usual.is_file() else ""


def located(application: "Application", error: "BerthError", first_step: int = 0) -> CliError:
    """Convert an error about the request into one that names the file, the line and the object."""
    if error.violations:
        first = error.violations[0]
        others = len(error.violations) - 1
        if message := application.located(first.field, f"{first.description}.", first_step):
            several = f"{others + 1} fields are wrong; the first is " if others else ""
            return CliError(printable(" ".join(f"{several}{message}".split())))
    return ServerError(error.reason or error.code.name, printable(" ".join(error.message.split())))


def warn_of_invalid_fields(application: "Application", verdicts: Sequence["Verdict"]) -> None:
    """Print the file and line of each invalid field. `verdicts` has the verdict on each step."""
    for line in application.invalid_fields(verdicts):
        if line not in application.warnings:
            click.echo(f"warning: {line}", err=True)


def warn_of_refusal(name: str, verdict: "Verdict") -> None:
    """Say that the API server would refuse a manifest, beside an answer that shows only where it fits."""
    from berth.v1.resources_pb2 import VERDICT_CODE_REFUSED  # noqa: PLC0415 - imports protobuf

    if verdict.code == VERDICT_CODE_REFUSED:
        click.echo(printable(f"warning: {name}: {verdict.message}"), err=True)


def finish(verdict: "Verdict", data: Any, application: "Application", *, exit_code: bool, strict: bool) -> None:
    """Exit with the code that the flags ask for. `data` is the answer as JSON."""
    from berth.cli.verdicts import is_negative  # noqa: PLC0415 - imports gRPC

    if exit_code and is_negative(verdict):
        raise click.exceptions.Exit(UNSCHEDULABLE)
    has_warnings = application.warnings or click.get_current_context().meta.get(HAS_WARNED)
    if strict and (has_warnings or verdict.invalid_fields or _has_caveats(data)):
        raise click.exceptions.Exit(UNCERTAIN)


def _has_caveats(data: Any) -> bool:
    if isinstance(data, dict):
        is_partial = (
            isinstance(data.get("caveats") or data.get("invalidFields"), list) or data.get("incomplete") is True
        )
        return is_partial or any(map(_has_caveats, data.values()))
    return isinstance(data, list) and any(map(_has_caveats, data))
