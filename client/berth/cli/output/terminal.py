"""Colours, and a progress line on standard error. Both are shown only on a terminal."""

import os
import sys
import time
from threading import Event, Thread
from typing import Final, Self

import click

from berth.cli.output.table import printable
from berth.manifests.faults import FileWarning

DELAY_SECONDS: Final = 1.0
"""Work that ends sooner shows no progress."""
FIRST_WARNING: Final = "berth.first_warning"
"""The entry in the context of a command that has its first warning about the cluster, which fails --strict."""
_REDRAW_SECONDS: Final = 0.2
_CLEAR_LINE: Final = "\r\x1b[K"


class ColouredText(str):
    """Text whose only control characters are Berth's own colours, so that it is printed as it is."""

    __slots__ = ()


def coloured(text: str, colour: str) -> ColouredText:
    """Colour text unless NO_COLOR is set. `click.echo` strips the colour where the output is not a terminal."""
    text = printable(text)
    return ColouredText(text if os.environ.get("NO_COLOR") else click.style(text, fg=colour))


def print_above_progress(line: str) -> None:
    """Print a line on standard error, in place of any progress line."""
    click.echo(f"{_CLEAR_LINE if sys.stderr.isatty() else ''}{line}", err=True)


class Progress:
    """A context manager that shows `text` and the elapsed time, and erases the line on exit.

    The caller may change `text`; an empty text draws nothing. A thread draws the line, because reading a large file
    blocks the event loop.
    """

    def __init__(self, text: str, delay: float = DELAY_SECONDS) -> None:
        self.text = text
        self._done = Event()
        self._thread = Thread(target=self._draw, args=(delay,), name="progress", daemon=True)

    def __enter__(self) -> Self:
        if sys.stderr.isatty():
            self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        """Erase the line now, before the command prints."""
        self._done.set()
        if self._thread.is_alive():
            self._thread.join()

    def show(self, text: str) -> None:
        """Change the text."""
        self.text = printable(text)

    def note(self, line: str) -> None:
        """Print a note on standard error, above the progress line.

        A FileWarning, which is a string that reports a doubtful value in a file, is printed as a warning instead. Only
        the first in a command is printed.
        """
        command_context = click.get_current_context(silent=True)
        if not isinstance(line, FileWarning) or command_context is None:
            self._print(f"note: {printable(line)}")
            return
        if not command_context.meta.get(FIRST_WARNING):  # two checks may find the same quantity
            self.warn(printable(line))

    def mention(self, line: str) -> None:
        """Print a faint line on standard error, above the progress line."""
        self._print(line if os.environ.get("NO_COLOR") else click.style(line, dim=True))

    def warn(self, line: str) -> None:
        """Print a warning on standard error, above the progress line."""
        self._print(f"warning: {line}")
        if command_context := click.get_current_context(silent=True):
            command_context.meta.setdefault(FIRST_WARNING, line)

    def _print(self, line: str) -> None:
        click.echo(f"{_CLEAR_LINE if self._thread.is_alive() else ''}{line}", err=True)

    def _draw(self, delay: float) -> None:
        began = time.monotonic()
        if self._done.wait(delay):
            return

        previous_line = ""
        while not self._done.is_set():
            text = self.text  # read once, because the command's thread may change it
            line = f"{text} ({time.monotonic() - began:.0f}s)" if text else ""
            if line or previous_line:  # an empty line is drawn only to erase the previous one
                click.echo(_CLEAR_LINE + line, err=True, nl=False)
            previous_line = line
            self._done.wait(_REDRAW_SECONDS)
        click.echo(_CLEAR_LINE, err=True, nl=False)
