"""`berth workload`: checks group manifests in files, without a cluster or a server.

This module has the options and the printing of `berth workload lint`. The checks are in `berth.lint`.
"""

import os
import sys
from collections.abc import Iterable, Iterator
from dataclasses import fields, replace
from itertools import chain
from typing import BinaryIO

import click

from berth.cli.verbose import verbose_option
from berth.lint.findings import Finding, Summary
from berth.lint.report import Format, json_report, line_for_github, line_of_text
from berth.lint.run import lint as lint_documents
from berth.lint.target import Target
from berth.manifests.documents import Document
from berth.manifests.faults import Fault, shown
from berth.manifests.files import read
from berth.manifests.sources import STDIN
from berth.workload import NEWEST, RELEASES, Gate, Release, Rules, rules_of
from berth.workload.releases import open_gates

_RULES = [field.name for field in fields(Rules)]
_EXAMPLES = """\b
Examples:
  berth workload lint groups.yaml
  helm template chart/ | berth workload lint -
  berth workload lint -o github -R manifests/                           in GitHub Actions
  berth workload lint --kubernetes-version 1.37 --rules server .        check against 1.37 only
  kubectl get workloads,podgroups -A -o yaml | berth workload lint -    check before an upgrade

Exit codes: 0 no errors, 1 an object was refused, 2 unreadable input or wrong usage.
"""


@click.group()
def workload() -> None:
    """Check manifests of groups: Workload, PodGroup, CompositePodGroup."""


_rules_option = click.option(
    "--rules",
    type=click.Choice(["documented", "server"]),
    default="documented",
    show_default=True,
    help="`server` rejects only what the target version rejects. `documented` also rejects what 1.38 does, even if"
    " the target is older, and warns about unknown PriorityClasses.",
)
_skip_option = click.option(
    "--skip",
    multiple=True,
    type=click.Choice(_RULES),
    metavar="RULE",
    help="Disable one rule that `--rules documented` adds; can be repeated. docs/generated/workload-rule-sets.md"
    f" describes the rules: {', '.join(_RULES)}.",
)


@workload.command(epilog=_EXAMPLES, no_args_is_help=False, context_settings={"max_content_width": 100})
@click.argument("paths", nargs=-1, metavar="[FILE|DIR|-]...")
@click.option(
    "-f",
    "--filename",
    "filenames",
    multiple=True,
    metavar="FILE|DIR|-",
    help="A path to read, as with kubectl. Repeatable.",
)
@click.option("-R", "-r", "--recursive", is_flag=True, help="Process directories recursively.")
@click.option(
    "-o",
    "--output",
    type=click.Choice(["text", "json", "github"]),
    default="text",
    show_default=True,
    help="Output format.",
)
@click.option(
    "--strict",
    is_flag=True,
    help="Fail on kinds that the linter has no rules for, such as Service, instead of skipping them.",
)
@click.option(
    "--kubernetes-version",
    "kubernetes",
    type=click.Choice(list(RELEASES)),
    default=NEWEST.name,
    show_default=True,
    help="Target Kubernetes version.",
)
@click.option(
    "--gates",
    metavar="NAME[,NAME]...",
    help="Enabled feature gates, such as GenericWorkload,CompositePodGroup, or `none`. [default: all]",
)
@_rules_option
@_skip_option
@verbose_option
def lint(
    paths: tuple[str, ...],
    filenames: tuple[str, ...],
    output: Format,
    kubernetes: str,
    gates: str | None,
    rules: str,
    skip: tuple[str, ...],
    *,
    recursive: bool,
    strict: bool,
) -> None:
    """Report the errors that an API server would return, each with its file, line, object and field.

    Checks Workload, PodGroup, CompositePodGroup, PriorityClass and a Pod's link to its group; other kinds are skipped
    and counted. Unknown fields are errors. A PriorityClass that is not in the input is assumed to exist. Errors go to
    stdout, one per line; warnings and the summary go to stderr.
    """
    sources = (*paths, *filenames)
    if not sources:
        raise click.UsageError("nothing to read; name files or folders, or - for standard input")
    release = RELEASES[kubernetes]
    target = Target(release=release, rules=_rules(rules, skip, release), gates=_gates(gates, release))
    summary = Summary()  # filled in while the findings are iterated
    findings = lint_documents(_documents(sources, recursive=recursive), target, summary, strict=strict)
    if not recursive:
        findings = chain(findings, _unread(sources))
    sys.exit(_show(findings, summary, output))


def _unread(sources: Iterable[str]) -> Iterator[Finding]:
    """Warn about subdirectories that were skipped without -R. Unlike kubectl, a linter must not skip them silently."""
    for source in dict.fromkeys(sources):
        # The walk yields nothing for a file.
        _, subdirectories, _ = next(os.walk(source), (source, [], []))
        if any(not name.startswith(".") for name in subdirectories):
            message = "subdirectories were not read; use -R"
            yield Finding(shown(source), line=0, label="", field="", message=message, severity="warning")


def _show(findings: Iterable[Finding], summary: Summary, output: Format) -> int:
    """Print the findings and the summary, and return the exit code."""
    code = 0

    def noted() -> Iterator[Finding]:
        """Yield the findings, and raise the exit code for each error among them."""
        nonlocal code
        for finding in findings:
            if finding.severity == "error":
                code = max(code, 2 if finding.unreadable else 1)
            yield finding

    if output == "json":
        for text in json_report(noted(), summary):
            click.echo(text)
        return code
    colour = "NO_COLOR" not in os.environ
    for note in noted():
        if output == "github":
            click.echo(line_for_github(note))
            continue
        warning = note.severity == "warning"
        stream = sys.stderr if warning else sys.stdout
        click.echo(line_of_text(note, colour=colour and stream.isatty()), err=warning)
    click.echo(str(summary), err=True)
    return code


def _rules(name: str, skip: Iterable[str], release: Release) -> Rules:
    """Return the rule set `name` without the rules of --skip. A rule that the release enforces cannot be skipped."""
    for rule in skip:
        if getattr(release.rules, rule):
            raise click.UsageError(f"--skip: servers of Kubernetes {release.name} always check {rule}")
    return replace(rules_of(name), **dict.fromkeys(skip, False))


def _gates(names: str | None, release: Release) -> frozenset[Gate] | None:
    """Parse --gates. None means all gates. Graduated gates are left out, because naming them is an error."""
    if names is None:
        return None
    given = frozenset(name for name in names.replace(" ", "").split(",") if name not in ("", "none"))
    try:
        return open_gates(given, release) - release.graduated
    except ValueError as error:
        raise click.UsageError(f"--gates: {error}; known gates: {', '.join(sorted(release.gates))}") from None


def _documents(sources: Iterable[str], *, recursive: bool) -> Iterator[Document | Fault]:
    for source in dict.fromkeys(sources):
        yield from read(source, _stdin() if source == STDIN else None, recursive=recursive)


def _stdin() -> BinaryIO | None:
    """Return standard input, or None if it is closed (Python then sets `sys.stdin` to None)."""
    return getattr(sys.stdin, "buffer", None)
