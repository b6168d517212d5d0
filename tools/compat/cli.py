"""The commands, flags, choices and defaults of every program in pyproject.toml."""

import tomllib
from collections.abc import Iterator
from pkgutil import resolve_name

import click

from tools.compat.snapshot import REQUIRED, ROOT, Surface, describe


def surface() -> Surface:
    """Return what the programs declare. The defaults that they apply after parsing are in `config`."""
    scripts = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["scripts"]
    return dict(entry for name, target in scripts.items() for entry in _command(name, resolve_name(target)))


def _command(path: str, command: click.Command) -> Iterator[tuple[str, str]]:
    yield path, "command"
    context = click.Context(command)
    arguments = [each for each in command.params if isinstance(each, click.Argument)]
    for each in command.params:
        names = [f"#{arguments.index(each)}"] if isinstance(each, click.Argument) else each.opts + each.secondary_opts
        for name in names:
            yield from _parameter(f"{path} {name}", each)
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            subcommand = command.get_command(context, name)
            assert subcommand is not None
            yield from _command(f"{path} {name}", subcommand)


def _parameter(path: str, parameter: click.Parameter) -> Iterator[tuple[str, str]]:
    info = parameter.to_info_dict()
    default = None if info["default"] == "" else info["default"]  # both mean that the flag is not given
    yield path, REQUIRED if info["required"] else describe(default)
    yield f"{path} (value)", "none" if info.get("is_flag") else "takes one"
    if info["multiple"] or info["nargs"] == -1:
        yield f"{path} (repeatable)", "yes"
    if info["envvar"]:
        yield f"{path} (variable)", describe(info["envvar"])
    for choice in info["type"].get("choices", ()):
        yield f"{path} ={choice}", "choice"
