"""A click group that imports a command only when it runs. Listing the commands imports none of them."""

import gc
import os
from collections.abc import Mapping
from importlib import import_module
from typing import Any, Final

import click

from berth.cli.failures import CommandLineError

_GLOBAL: Final = (
    "-n",
    "--namespace",
    "-s",
    "--server",
    "--cluster",
    "--kubeconfig",
    "--config",
    "--scheduler-config",
    "--context",
    "--timeout",
)
_YOUNG: Final = 100_000
"""The allocation threshold of the garbage collector. It is high enough that imports trigger no collection."""


class LazyGroup(click.Group):
    """A group of lazy commands. `verbs` maps each name to its `module:attribute` and its one-line help."""

    def __init__(self, *, verbs: Mapping[str, tuple[str, str]], **settings: Any) -> None:
        super().__init__(**settings)
        self._verbs = verbs

    def __call__(self, *arguments: Any, **named: Any) -> Any:
        """Run as the program, with less garbage collection.

        With the default settings, collections during imports and at exit take a sixth of a short command's run time.
        """
        # gRPC's own log lines, such as "Got goaway", repeat what Berth's errors say or are no problem at all.
        os.environ.setdefault("GRPC_VERBOSITY", "NONE")
        gc.set_threshold(_YOUNG)
        try:
            return super().__call__(*arguments, **named)
        finally:
            gc.freeze()

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Move the connection options that precede the verb behind it, where they are declared."""
        end = 0
        while end < len(args) and args[end].partition("=")[0] in _GLOBAL:
            end += 1 if "=" in args[end] else 2
        return super().parse_args(ctx, [args[end], *args[:end], *args[end + 1 :]] if end < len(args) else args)

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002 - click's signature
        """Return the command names in declaration order."""
        return list(self._verbs)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:  # noqa: ARG002 - click's signature
        """Import the command."""
        if cmd_name not in self._verbs:
            return None
        module, _, attribute = self._verbs[cmd_name][0].partition(":")
        command: click.Command = getattr(import_module(module), attribute)
        return command

    def invoke(self, ctx: click.Context) -> Any:
        """Run the verb. A usage error becomes one line, like every other error."""
        try:
            return super().invoke(ctx)
        except click.UsageError as error:
            if type(error).show is not click.UsageError.show:
                raise  # it prints something else, such as the help of a group that got no arguments
            message = " ".join(error.format_message().split())
            raise CommandLineError(f"{message} (see '{(error.ctx or ctx).command_path} --help')") from None

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002 - click's signature
        """Write the name and one-line help of each command."""
        with formatter.section("Commands"):
            formatter.write_dl([(name, line) for name, (_, line) in self._verbs.items()])
