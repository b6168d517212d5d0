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
from berth.cli import options
from berth.cli.failures import CliError
from berth.cli.printing import print_data, print_lines
from berth.cli.session import Session
from berth.cli.table import printable
from berth.cli.terminal import Progress, coloured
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
_PARTIAL: Final = {"feasible": "checked by the filters only", "skipped": "skipped (their state cannot be restored)"}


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
        with _output(path) as file:
            async for part in session.with_timeout(client.dump(redact=not no_redact)):
                size += file.write(part.chunk.encode())
                progress.text = f"dumping: {size / 2**20:.1f} MiB"

    session.call(save, progress)


@contextmanager
def _output(path: str) -> Iterator[IO[bytes]]:
    """Open the destination. A regular file is readable only by its owner, and appears only once it is complete."""
    if path == "-":
        yield sys.stdout.buffer
        return
    try:
        # A pipe or a device, such as /dev/stdout, must be written to and not replaced.
        if Path(path).exists() and not Path(path).is_file():
            with Path(path).open("wb") as device:
                yield device
            return
        target = Path(path).resolve()
        with NamedTemporaryFile(dir=target.parent, prefix=f".{target.name}.", delete=False) as file:
            try:
                yield file
                file.flush()
                Path(file.name).replace(target)
            finally:
                Path(file.name).unlink(missing_ok=True)
    except OSError as error:
        raise CliError(f"{path}: {error.strerror}") from None


@click.command(epilog=_REPLAY_EXAMPLES)
@click.argument("path", metavar="FILE|-")
@click.option("--config", default="", metavar="FILE", help="Use the profiles of this server configuration.")
@options.output("text", "json", "yaml", default="text")
@verbose_option
def replay(path: str, config: str, output_format: str) -> None:
    """Make each decision in a dump again, from the state in which it was made, and show any differences.

    Calls no server. Exits with 1 if any decision differs.
    """
    notes: list[str] = []
    with Progress("reading the dump") as progress:

        def count(done: int, total: int) -> None:
            progress.text = f"replaying: {done} of {total}"

        try:
            # `embedded.replay` runs the server's code in this process, and returns a row for each decision.
            rows = asyncio.run(embedded.replay(path, config=config, progress=count, warn=notes.append))
        except embedded.EmbeddedError as error:
            raise CliError("; ".join(str(error).splitlines())) from None
    for note in notes:
        click.echo(printable(f"note: {note}"), err=True)
    if output_format == "text":
        print_lines(_report(rows))
    else:
        print_data({"decisions": rows}, output_format)
    if any(row["comparison"] == "different" for row in rows):
        raise click.exceptions.Exit(1)


def _report(rows: Sequence[dict[str, Any]]) -> Iterator[str]:
    """Yield the recorded and the replayed result of each decision that differs, and then the totals."""
    for row in rows:
        if row["comparison"] == "different":
            yield printable(f"{row['id']} {row['kind']} {row['namespace']}/{row['name']}")
            yield coloured(printable(f"- {row['recorded']['summary']}"), "red")
            yield coloured(printable(f"+ {row['replayed']['summary']}"), "green")
    counts = Counter(row["comparison"] for row in rows)
    partial = "".join(f", {counts[name]} {words}" for name, words in _PARTIAL.items() if counts[name])
    total = "1 decision" if len(rows) == 1 else f"{len(rows)} decisions"
    yield f"{total}: {counts['identical']} identical, {counts['different']} different{partial}"
