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

from berth.cli.arguments import options
from berth.cli.arguments.lookup import watched_kinds
from berth.cli.connection.session import Session
from berth.cli.failures import failure_of, skip_if_unavailable
from berth.cli.output.printing import print_lines
from berth.cli.top.dashboard import Frame, lines_of

if TYPE_CHECKING:
    from berth.client import Client
    from berth.v1 import history_pb2 as history_pb

_SHOWN_DECISIONS: Final = 10
_SHORTEST_INTERVAL: Final = 0.1
_ENTER_SCREEN = "\x1b[?1049h\x1b[?25l\x1b[?7l"
"""Switches to the alternate screen, hides the cursor, and turns line wrapping off."""
_LEAVE_SCREEN = "\x1b[?7h\x1b[?25h\x1b[?1049l"
"""Undoes `_ENTER_SCREEN`, in reverse order."""
_CURSOR_TO_TOP: Final = "\x1b[H"
_ERASE_REST_OF_LINE: Final = "\x1b[K"
_ERASE_BELOW: Final = "\x1b[J"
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

    Resource use is totalled by pool: all Nodes, or the Runtime Pods of one runtime in one namespace. READY counts
    those that are in order, and all. CAPACITY leaves out what is unused, but closed to new work.
    """
    if interval < _SHORTEST_INTERVAL:
        raise click.UsageError(f"--interval must be at least {_SHORTEST_INTERVAL}s")
    sampler = _Sampler(session, "" if everywhere else session.settings.namespace)
    # With --cluster, the data is read once and never changes.
    if once or session.cluster or not sys.stdout.isatty():
        print_lines(lines_of(session.call(sampler.fetch_frame)))
        session.note_server_only("attempts, reservations and decisions")
    else:
        session.follow(lambda client: _redraw_until_quit(session, client, sampler, interval))


class _Sampler:
    """Fetches the data for successive screens. Each fetch transfers only the decisions made since the last one."""

    def __init__(self, session: Session, namespace: str) -> None:
        self._session = session
        self._namespace = namespace
        self._resume_id = ""  # the id from which the next fetch of decisions resumes
        self._decisions: deque[history_pb.Decision] = deque(maxlen=_SHOWN_DECISIONS)

    async def fetch_frame(self, client: "Client") -> Frame:
        """Fetch one screen's data. Parts that lack a permission or a leader are left out and named in `Frame.notes`."""
        frame = Frame(await client.server_info(), self._namespace)
        await self._add_candidates(client, frame)
        await self._add_queue(client, frame)
        await self._add_decisions(client, frame)
        return frame

    async def _add_candidates(self, client: "Client", frame: Frame) -> None:
        from berth import listing  # noqa: PLC0415 - used when a server is called

        if "Run" in watched_kinds(frame.info):
            with skip_if_unavailable(frame.notes, "Runtime Pods"):
                frame.candidates += [row async for row in listing.candidates(client, namespace=self._namespace)]

        if "pods" in frame.info.counts:  # only a server that watches Pods and Nodes counts Pods
            with skip_if_unavailable(frame.notes, "Nodes"):
                # Nodes are the candidates for items of the kind Pod.
                frame.candidates += [row async for row in listing.candidates(client, kind="Pod")]
        else:
            frame.notes.append("Not shown: Pods and Nodes, which this server does not watch.")

    async def _add_queue(self, client: "Client", frame: Frame) -> None:
        from berth import listing  # noqa: PLC0415 - used when a server is called

        with skip_if_unavailable(frame.notes, "the queue"):
            page = await client.list_pending(namespace=self._namespace, page_size=listing.PAGE, include_unqueued=True)
            frame.pending += page.items
            if page.next_page_token:
                frame.notes.append(f"WAITING counts the first {listing.PAGE} items.")

    async def _add_decisions(self, client: "Client", frame: Frame) -> None:
        with skip_if_unavailable(frame.notes, "decisions"):
            events = client.watch_decisions(since_id=self._resume_id, namespace=self._namespace, once=True)
            async for event in self._session.with_timeout(events):
                self._resume_id = event.resume_id
                self._decisions += event.decisions
        frame.decisions += reversed(self._decisions)


async def _redraw_until_quit(session: Session, client: "Client", sampler: _Sampler, interval: float) -> None:
    """Redraw the screen until q is pressed. If a fetch fails, the last screen stays, with a note."""
    from berth.errors import BerthError  # noqa: PLC0415 - imports gRPC

    frame = await sampler.fetch_frame(client)
    with _alternate_screen() as has_quit:
        while True:
            _draw(frame)
            with suppress(TimeoutError):
                await asyncio.wait_for(has_quit.wait(), interval)
                return
            try:
                frame = await sampler.fetch_frame(client)
            except BerthError as error:
                frame.notes = [f"Out of date: {failure_of(error, session.settings.server).message}"]


def _draw(frame: Frame) -> None:
    """Draw the frame over the previous one."""
    lines = lines_of(frame, shutil.get_terminal_size().lines)
    text = f"{_ERASE_REST_OF_LINE}\n".join(lines)
    click.echo(_CURSOR_TO_TOP + text + _ERASE_BELOW, nl=False)


@contextmanager
def _alternate_screen() -> Iterator[asyncio.Event]:
    """Take over the terminal; the event is set when q is pressed."""
    has_quit = asyncio.Event()
    try:
        click.echo(_ENTER_SCREEN, nl=False)
        if os.name == "posix" and sys.stdin.isatty():
            with _watching_for_quit_key(has_quit):
                yield has_quit
        else:
            yield has_quit
    finally:
        click.echo(_LEAVE_SCREEN, nl=False)


@contextmanager
def _watching_for_quit_key(has_quit: asyncio.Event) -> Iterator[None]:
    """Read keys without waiting for Enter, and set `has_quit` on q or at the end of the input."""
    import termios  # noqa: PLC0415 - POSIX only
    import tty  # noqa: PLC0415 - POSIX only

    loop = asyncio.get_running_loop()
    keyboard = sys.stdin.fileno()

    def read_key() -> None:
        if os.read(keyboard, 1) in (b"q", b""):
            has_quit.set()

    saved_settings = termios.tcgetattr(keyboard)
    tty.setcbreak(keyboard)
    loop.add_reader(keyboard, read_key)
    try:
        yield
    finally:
        loop.remove_reader(keyboard)
        termios.tcsetattr(keyboard, termios.TCSANOW, saved_settings)
