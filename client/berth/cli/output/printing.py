"""Prints responses as JSON, YAML or lines. Field names follow the API's JSON mapping."""

import json
import re
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final

import click

from berth.cli.output.table import printable
from berth.cli.output.terminal import ColouredText

if TYPE_CHECKING:
    from google.protobuf.message import Message

_BEYOND_ASCII: Final = re.compile(r"[^\x00-\x7e]+")


def to_json_dict(message: "Message") -> dict[str, Any]:
    """Return a message as JSON, as grpcurl prints it."""
    from google.protobuf.json_format import MessageToDict  # noqa: PLC0415 - imports protobuf

    content: dict[str, Any] = MessageToDict(message)
    _sort_maps(content, message.DESCRIPTOR)
    return content


def _sort_maps(content: dict[str, Any], descriptor: Any) -> None:
    """Sort the keys of every protobuf map field in place, because their order varies between messages."""
    if descriptor.file.package == "google.protobuf":
        return  # Struct, Timestamp and the like have JSON forms of their own
    for name, value in content.items():
        nested = descriptor.fields_by_camelcase_name[name].message_type
        if nested is None:  # a scalar or an enum
            continue
        if nested.GetOptions().map_entry:
            content[name] = dict(sorted(value.items()))
        else:
            for child in value if isinstance(value, list) else [value]:
                _sort_maps(child, nested)


def escape_json(text: str) -> str:
    """Escape the control characters that JSON allows in a string, such as those that reverse a line of text."""
    return _BEYOND_ASCII.sub(lambda run: run[0] if run[0].isprintable() else json.dumps(run[0])[1:-1], text)


def print_data(content: Mapping[str, Any], output_format: str) -> None:
    """Print as json or yaml."""
    if output_format == "json":
        click.echo(escape_json(json.dumps(content, indent=2, ensure_ascii=False)))
        return
    import yaml  # noqa: PLC0415 - takes 15 ms

    is_printable = json.dumps(content, ensure_ascii=False).isprintable()  # YAML too allows some control characters
    click.echo(yaml.safe_dump(content, sort_keys=False, allow_unicode=is_printable), nl=False)


def print_record(content: Mapping[str, Any], output_format: str) -> None:
    """Print one record of a stream: a line of JSON, or a YAML document."""
    if output_format == "json":
        click.echo(escape_json(json.dumps(content, ensure_ascii=False)))
    else:
        click.echo("---")
        print_data(content, output_format)


def print_line(line: str, *, err: bool = False) -> None:
    """Print a line without control characters, so that no name or message can control the terminal."""
    click.echo(line if isinstance(line, ColouredText) else printable(line), err=err)


def print_lines(lines: Iterable[str]) -> None:
    """Print lines."""
    for line in lines:
        print_line(line)
