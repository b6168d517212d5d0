"""The option -v. Until the command ends, it prints each file, request and call of `berth.io_log` on standard error."""

import logging
from typing import Final

import click
from typing_extensions import override

from berth.cli.output.table import printable
from berth.cli.output.terminal import print_above_progress
from berth.io_log import IO_LOG

FLAGS: Final = ("-v", "--verbose")


class _Printer(logging.Handler):
    @override
    def emit(self, record: logging.LogRecord) -> None:
        print_above_progress(f"debug: {printable(record.getMessage())}")


_PRINTER: Final = _Printer()
"""A single instance, so that a second -v does not print each line twice."""


def _enable(context: click.Context, _option: click.Parameter, is_given: object) -> None:
    if is_given:
        IO_LOG.setLevel(logging.DEBUG)
        IO_LOG.addHandler(_PRINTER)
        context.find_root().call_on_close(_disable)


def _disable() -> None:
    IO_LOG.setLevel(logging.NOTSET)
    IO_LOG.removeHandler(_PRINTER)


# The command does not get the flag's value, because the callback does all the work.
verbose_option = click.option(*FLAGS, is_flag=True, hidden=True, expose_value=False, callback=_enable)
