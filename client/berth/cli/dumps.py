"""`berth dump` saves the state of a server, and `berth replay` replays the decisions in a dump offline."""

import asyncio
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import IO, TYPE_CHECKING, Any, Final

import click

from berth import embedded
from berth.cli.arguments import options
from berth.cli.connection.session import Session
from berth.cli.failures import CliError
from berth.cli.output.printing import escape_json, print_data, print_lines
from berth.cli.output.table import printable
from berth.cli.output.terminal import Progress, coloured
from berth.cli.verbose import verbose_option

if TYPE_CHECKING:
    from berth.client import Client

_DUMP_EXAMPLES = """\b
Examples:
  berth dump dump.json
  berth dump dump.json --cluster kubernetes
  berth dump - | gzip > dump.json.gz
"""
_REPLAY_EXAMPLES = """\b
Examples:
  berth replay dump.json
  berth replay dump.json --config new.yaml    compare with another configuration
"""
# The words for the results of a replay that are neither identical nor different.
_INCONCLUSIVE_RESULTS: Final = {
    "feasible": "checked by the filters only",
    "skipped": "skipped (their state cannot be restored)",
}


@click.command(epilog=_DUMP_EXAMPLES)
@click.argument("path", metavar="FILE|-")
@click.option("--no-redact", is_flag=True, help="Do not redact labels, selectors, images and messages.")
@options.pass_read_session
def dump(session: Session, path: str, *, no_redact: bool) -> None:
    """Save the server's whole state and its recent decisions to a file.

    Read the file with `berth replay`, or pass it to another command with --cluster.
    """
    progress = Progress("dumping")

    async def save(client: "Client") -> None:
        size = 0
        with _open_destination(path) as file:
            async for part in session.with_timeout(client.dump(redact=not no_redact)):
                size += file.write(escape_json(part.chunk).encode())
                progress.text = f"dumping: {size / 2**20:.1f} MiB"

    session.call(save, progress)


@contextmanager
def _open_destination(path: str) -> Iterator[IO[bytes]]:
    """Open standard output for `-`, or else the path. Raises CliError."""
    if path == "-":
        yield sys.stdout.buffer
        return
    destination = Path(path)
    try:
        # A pipe or a device, such as /dev/stdout, must be written to and not replaced.
        if destination.exists() and not destination.is_file():
            with destination.open("wb") as device:
                yield device
        else:
            with _replace_when_complete(destination.resolve()) as file:
                yield file
    except OSError as error:
        raise CliError(f"{path}: {error.strerror}") from None


@contextmanager
def _replace_when_complete(destination: Path) -> Iterator[IO[bytes]]:
    """Open a temporary file that only its owner can read, and rename it to `destination` if the block succeeds."""
    with NamedTemporaryFile(dir=destination.parent, prefix=f".{destination.name}.", delete=False) as file:
        temporary = Path(file.name)
        try:
            yield file
            file.flush()
            temporary.replace(destination)
        finally:
            temporary.unlink(missing_ok=True)


@click.command(epilog=_REPLAY_EXAMPLES)
@click.argument("path", metavar="FILE|-")
@click.option("--config", default="", metavar="FILE", help="Use the profiles of this server configuration.")
@options.output("text", "json", "yaml", default="text")
@verbose_option
def replay(path: str, config: str, output_format: str) -> None:
    """Make each decision in a dump again, from the state in which it was made, and show any differences.

    Calls no server. Exits with 1 if any decision differs.
    """
    decisions = _replay_decisions(path, config)
    if output_format == "text":
        print_lines([*_differences(decisions), _totals(decisions)])
    else:
        print_data({"decisions": decisions}, output_format)
    if any(decision["comparison"] == "different" for decision in decisions):
        raise click.exceptions.Exit(1)


def _replay_decisions(path: str, config: str) -> Sequence[dict[str, Any]]:
    """Run the server's code in this process, print its notes, and return a JSON object for each decision."""
    notes: list[str] = []
    with Progress("reading the dump") as progress:

        def show_progress(done: int, total: int) -> None:
            progress.text = f"replaying: {done} of {total}"

        try:
            decisions = asyncio.run(embedded.replay(path, config=config, progress=show_progress, warn=notes.append))
        except embedded.EmbeddedError as error:
            raise CliError("; ".join(str(error).splitlines())) from None

    for note in notes:
        click.echo(printable(f"note: {note}"), err=True)
    return decisions


def _differences(decisions: Sequence[dict[str, Any]]) -> Iterator[str]:
    """Yield the recorded and the replayed result of each decision that differs."""
    for decision in decisions:
        if decision["comparison"] == "different":
            yield printable(f"{decision['id']} {decision['kind']} {decision['namespace']}/{decision['name']}")
            yield coloured(f"- {decision['recorded']['summary']}", "red")
            yield coloured(f"+ {decision['replayed']['summary']}", "green")


def _totals(decisions: Sequence[dict[str, Any]]) -> str:
    counts = Counter(decision["comparison"] for decision in decisions)
    parts = [f"{counts['identical']} identical", f"{counts['different']} different"]
    for comparison, words in _INCONCLUSIVE_RESULTS.items():
        if counts[comparison]:
            parts.append(f"{counts[comparison]} {words}")

    total = "1 decision" if len(decisions) == 1 else f"{len(decisions)} decisions"
    return f"{total}: {', '.join(parts)}"
