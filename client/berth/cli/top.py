"""`berth top`: fetches the data for `dashboard`, and redraws it on the terminal's alternate screen."""

import asyncio
import os
import shutil
import sys
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

import click

from berth.cli import options
from berth.cli.dashboard import Frame, lines_of
from berth.cli.failures import failure_of, skip_if_unavailable
from berth.cli.lookup import watched_kinds
from berth.cli.printing import print_lines
from berth.cli.session import Session

if TYPE_CHECKING:
    from berth.client import Client
    from berth.v1 import history_pb2 as history_pb

_DECISIONS: Final = 10
_SHORTEST_INTERVAL: Final = 0.1
_ENTER = "\x1b[?1049h\x1b[?25l\x1b[?7l"
_LEAVE = "\x1b[?7h\x1b[?25h\x1b[?1049l"
"""Escape sequences that enter and leave the alternate screen, with the cursor and line wrapping off."""
_EXAMPLES = """\b
Examples:
  berth top -A
  berth top -n team-a --once
"""


@click.command(epilog=_EXAMPLES)
@options.namespace_option
@options.all_namespaces
@click.option(
    "--interval", type=options.seconds, default="2s", metavar="TIME", help="Time between updates.  [default: 2s]"
)
@click.option("--once", is_flag=True, help="Print one screen and exit (the default if output is piped).")
@options.pass_read_session
def top(session: Session, interval: float, *, everywhere: bool, once: bool) -> None:
    """Show resource use, why Runs and Pods wait, and the latest decisions. Press q to quit.

    Resource use is totalled by pool: all Nodes, or the Runtime Pods of one runtime in one namespace.
    """
    if interval < _SHORTEST_INTERVAL:
        raise click.UsageError(f"--interval must be at least {_SHORTEST_INTERVAL}s")
    sampler = _Sampler(session, "" if everywhere else session.settings.namespace)
    # With --cluster, the data is read once and never changes.
    if once or session.cluster or not sys.stdout.isatty():
        print_lines(lines_of(session.call(sampler.frame)))
        session.note_server_only("attempts, reservations and decisions")
    else:
        session.follow(lambda client: _live(session, client, sampler, interval))


class _Sampler:
    """Fetches the data for successive screens. Each fetch transfers only the decisions made since the last one."""

    def __init__(self, session: Session, namespace: str) -> None:
        self._session = session
        self._namespace = namespace
        self._since = ""  # the id from which the next fetch of decisions resumes
        self._decisions: deque[history_pb.Decision] = deque(maxlen=_DECISIONS)

    async def frame(self, client: "Client") -> Frame:
        """Fetch one screen's data. Parts that lack a permission or a leader are left out and named in `Frame.notes`."""
        from berth import listing  # noqa: PLC0415 - used when a server is called

        frame = Frame(await client.server_info(), self._namespace)
        namespace = self._namespace
        if "Run" in watched_kinds(frame.info):
            with skip_if_unavailable(frame.notes, "Runtime Pods"):
                frame.candidates += [row async for row in listing.candidates(client, namespace=namespace)]
        if "pods" in frame.info.counts:  # only a server that watches Pods and Nodes counts Pods
            with skip_if_unavailable(frame.notes, "Nodes"):
                # Nodes are the candidates for items of the kind Pod.
                frame.candidates += [row async for row in listing.candidates(client, kind="Pod")]
        else:
            frame.notes.append("Not shown: Pods and Nodes, which this server does not watch.")
        with skip_if_unavailable(frame.notes, "the queue"):
            page = await client.list_pending(namespace=namespace, page_size=listing.PAGE, include_unqueued=True)
            frame.pending += page.items
            if page.next_page_token:
                frame.notes.append(f"WAITING counts the first {listing.PAGE} items.")
        with skip_if_unavailable(frame.notes, "decisions"):
            events = client.watch_decisions(since_id=self._since, namespace=namespace, once=True)
            async for event in self._session.with_timeout(events):
                self._since = event.resume_id
                self._decisions += event.decisions
        frame.decisions += reversed(self._decisions)
        return frame


async def _live(session: Session, client: "Client", sampler: _Sampler, interval: float) -> None:
    """Redraw the screen until q is pressed. If a fetch fails, the last screen stays, with a note."""
    from berth.errors import BerthError  # noqa: PLC0415 - imports gRPC

    frame = await sampler.frame(client)
    with _screen() as has_quit:
        while True:
            lines = lines_of(frame, shutil.get_terminal_size().lines)
            # Move the cursor to the top, erase the rest of each line, and erase all below the last line.
            click.echo("\x1b[H" + "\x1b[K\n".join(lines) + "\x1b[J", nl=False)
            with suppress(TimeoutError):
                await asyncio.wait_for(has_quit.wait(), interval)
                return
            try:
                frame = await sampler.frame(client)
            except BerthError as error:
                frame.notes = [f"Out of date: {failure_of(error, session.settings.server).message}"]


@contextmanager
def _screen() -> Iterator[asyncio.Event]:
    """Take over the terminal; the event is set when q is pressed."""
    has_quit = asyncio.Event()
    try:
        click.echo(_ENTER, nl=False)
        if os.name == "posix" and sys.stdin.isatty():
            with _keys(has_quit):
                yield has_quit
        else:
            yield has_quit
    finally:
        click.echo(_LEAVE, nl=False)


@contextmanager
def _keys(has_quit: asyncio.Event) -> Iterator[None]:
    """Read keys without waiting for Enter, and set `has_quit` on q or at the end of the input."""
    import termios  # noqa: PLC0415 - POSIX only
    import tty  # noqa: PLC0415 - POSIX only

    loop = asyncio.get_running_loop()
    keyboard = sys.stdin.fileno()
    saved = termios.tcgetattr(keyboard)
    tty.setcbreak(keyboard)
    loop.add_reader(keyboard, lambda: has_quit.set() if os.read(keyboard, 1) in (b"q", b"") else None)
    try:
        yield
    finally:
        loop.remove_reader(keyboard)
        termios.tcsetattr(keyboard, termios.TCSANOW, saved)
