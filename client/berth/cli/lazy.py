"""A click group that imports a command only when it runs. Listing the commands imports none of them."""

import gc
import os
from collections.abc import Mapping
from copy import copy
from difflib import get_close_matches
from importlib import import_module
from typing import Any, Final, TypeVar

import click
from typing_extensions import override

from berth.cli.failures import CommandLineError
from berth.cli.verbose import FLAGS as VERBOSE_FLAGS

C = TypeVar("C", bound=click.Command)
# The options that may also precede the verb, as in `berth -n shop why`. Each takes a value.
_GLOBAL_OPTIONS: Final = (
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
    "--as",
    "--as-group",
)
_SUBCOMMANDS: Final = {"lint": "workload lint"}
"""The commands below a verb, which users may take for verbs."""
PLUGIN: Final = "kubectl berth"
"""The name of the program in help and errors when it runs as a plugin of kubectl."""
_GC_THRESHOLD: Final = 200_000
"""The allocation threshold of the garbage collector. It is high enough that imports trigger no collection."""


class LazyGroup(click.Group):
    """A group of lazy commands. Under each heading of `sections`, a name has its `module:attribute` and its help."""

    def __init__(self, *, sections: Mapping[str, Mapping[str, tuple[str, str]]], **settings: Any) -> None:
        super().__init__(**settings)
        self._sections = sections
        self._verbs = {name: verb for verbs in sections.values() for name, verb in verbs.items()}

    @override
    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        # kubectl runs the program `kubectl-berth`, but the user typed something else.
        is_run_by_kubectl = (info_name or "").startswith("kubectl-berth")
        return super().make_context(PLUGIN if is_run_by_kubectl else info_name, args, parent, **extra)

    def __call__(self, *arguments: Any, **named: Any) -> Any:
        """Run as the program, with less garbage collection.

        With the default settings, collections during imports and at exit take a sixth of a short command's run time.
        """
        # gRPC's own log lines, such as "Got goaway", repeat what Berth's errors say or are no problem at all.
        os.environ.setdefault("GRPC_VERBOSITY", "NONE")
        # numpy would start a thread for each core, which spins for a while. Berth does no linear algebra.
        os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
        gc.set_threshold(_GC_THRESHOLD)
        try:
            return super().__call__(*arguments, **named)
        finally:
            gc.freeze()  # the collection at exit then skips all objects

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Move the connection options that precede the verb behind it, where they are declared."""
        return super().parse_args(ctx, _move_global_options_behind_verb(args))

    @override
    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self._verbs)

    @override
    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in self._verbs:
            return None
        path, _help = self._verbs[cmd_name]
        module, _, attribute = path.partition(":")
        command: click.Command = getattr(import_module(module), attribute)
        return _with_examples_for(ctx, command)

    @override
    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        word = args[0]
        is_unknown_verb = word not in self._verbs and not word.startswith("-")
        is_shell_completion = ctx.resilient_parsing
        if is_unknown_verb and not is_shell_completion:
            raise click.UsageError(f"No such command {word!r}.{self._suggest_verbs(word)}", ctx)
        return super().resolve_command(ctx, args)

    def _suggest_verbs(self, mistyped: str) -> str:
        if mistyped.lower() in _SUBCOMMANDS:
            return f" Did you mean {_SUBCOMMANDS[mistyped.lower()]!r}?"
        similar = get_close_matches(mistyped.lower(), self._verbs, n=2)
        if not similar:
            return ""
        alternatives = " or ".join(repr(verb) for verb in similar)
        return f" Did you mean {alternatives}?"

    def invoke(self, ctx: click.Context) -> Any:
        """Run the verb. A usage error becomes one line, like every other error."""
        try:
            return super().invoke(ctx)
        except click.UsageError as error:
            # A subclass may print something else, such as the help of a group that got no arguments.
            has_own_output = type(error).show is not click.UsageError.show
            if has_own_output:
                raise
            message = " ".join(error.format_message().split())
            failed_context = error.ctx or ctx
            raise CommandLineError(f"{message} (see '{failed_context.command_path} --help')") from None

    @override
    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        width = max(map(len, self._verbs))
        for heading, verbs in self._sections.items():
            rows = [(name.ljust(width), help_line) for name, (_path, help_line) in verbs.items()]
            with formatter.section(heading):
                formatter.write_dl(rows)

    @override
    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        click.Group.format_epilog(_with_examples_for(ctx, self), ctx, formatter)


def _move_global_options_behind_verb(words: list[str]) -> list[str]:
    """Turn `-v -n shop why web` into `-v why -n shop web`. The program itself declares -v, so that flag stays."""
    verbose_flags: list[str] = []
    global_options: list[str] = []
    remaining = list(words)
    while remaining:
        option, equals_sign, _ = remaining[0].partition("=")
        if remaining[0] in VERBOSE_FLAGS:
            verbose_flags.append(remaining.pop(0))
        elif option in _GLOBAL_OPTIONS:
            word_count = 1 if equals_sign else 2  # `--server=a:1` is one word, and `--server a:1` two
            global_options += remaining[:word_count]
            del remaining[:word_count]
        else:
            break

    verb = remaining[:1]
    after_verb = remaining[1:]
    return [*verbose_flags, *verb, *global_options, *after_verb]


def is_plugin(context: click.Context) -> bool:
    """Whether the program runs as kubectl's plugin."""
    return context.find_root().info_name == PLUGIN


def _with_examples_for(context: click.Context, command: C) -> C:
    """Return the command with examples that start as the user's own command line did."""
    if not is_plugin(context) or not command.epilog:
        return command
    renamed = copy(command)
    renamed.epilog = command.epilog.replace("\n  berth ", f"\n  {PLUGIN} ").replace("| berth ", f"| {PLUGIN} ")
    return renamed
