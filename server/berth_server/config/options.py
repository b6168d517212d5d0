"""Declares a setting as one dataclass field, from which its flag, environment variable and file key are derived.

The variable is BERTH_ followed by the field's name in upper case. The order of precedence is: flag, variable,
configuration file, default. `--help` imports this module, so this module must import nothing slow.
"""

from collections.abc import Callable, Mapping
from dataclasses import field, fields
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from berth_server.objects.frozen import Frozen

T = TypeVar("T")


class Setting(Frozen):
    """The declaration of one setting.

    Attributes:
        parse: Converts a raw value, or raises ValueError.
        in_file: Whether the configuration file may set it.
        click: The arguments of its `click.Option`.
    """

    parse: Callable[[Any], Any]
    in_file: bool
    click: Mapping[str, Any]


class Given(NamedTuple):
    """A raw value and its origin for error messages: the flag, the variable, or the path in the file."""

    origin: str
    raw: Any


def option(default: T, parse: Callable[[Any], T], metavar: str, text: str, *, in_file: bool = True, **click: Any) -> T:
    """Declare a field of a settings class. `text` is its line in `--help`."""
    return field(
        default=default, metadata={Setting: Setting(parse, in_file, {"metavar": metavar, "help": text} | click)}
    )


def options_of(settings: type[Any]) -> dict[str, Setting]:
    """Return the options of a settings class by field name."""
    return {declared.name: declared.metadata[Setting] for declared in fields(settings)}


def flag_of(name: str) -> str:
    """Return the flag of a field: `--log-format` for `log_format`."""
    return "--" + name.replace("_", "-")


def given_values(settings: type[Any], flags: Mapping[str, Any], environ: Mapping[str, str]) -> dict[str, Given]:
    """Return the values of flags and variables by field name. None, `()` and an empty variable count as not given."""
    given = {}
    for name in options_of(settings):
        variable = f"BERTH_{name.upper()}"
        if flags.get(name) not in (None, ()):
            given[name] = Given(flag_of(name), flags[name])
        elif environ.get(variable):
            given[name] = Given(variable, environ[variable])
    return given


def parse_values(settings: type[Any], given: Mapping[str, Given], errors: list[str]) -> dict[str, Any]:
    """Return the valid values by field name, and append a line to `errors` for each invalid one."""
    values = {}
    for name, declared in options_of(settings).items():
        if name in given:
            try:
                values[name] = declared.parse(given[name].raw)
            except ValueError as error:
                errors.append(f"{given[name].origin}: {error}")
    return values


def parse_text(raw: Any) -> str:
    """Accept a string that is not empty."""
    if not isinstance(raw, str) or not raw:
        raise ValueError("must be a string that is not empty")
    return raw


def parse_path(raw: Any) -> Path:
    """Accept a path, whether or not it exists."""
    return Path(parse_text(raw))


def choice(default: Any, allowed: str, text: str) -> Any:
    """Declare a field that takes one of the words in `allowed`, such as `json|text`."""
    words = allowed.split("|")

    def parse(raw: Any) -> Any:
        if raw not in words:
            raise ValueError(f"must be {' or '.join(words)}, not {raw!r}")
        return raw

    return option(default, parse, allowed, text)
