"""Prints responses as JSON, YAML, lines or tables. Field names follow the API's JSON mapping."""

import json
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

import click

from berth.cli.table import Table

if TYPE_CHECKING:
    from google.protobuf.message import Message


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


def as_json(content: object, indent: int | None = None) -> str:
    """Return JSON that is safe to print."""
    return json.dumps(content, indent=indent, ensure_ascii=not _is_printable(content))


def _is_printable(content: object) -> bool:
    """JSON and YAML escape ASCII's control characters, but not others, such as those that reverse a line of text."""
    return json.dumps(content, ensure_ascii=False).isprintable()


def print_data(content: Mapping[str, Any], output_format: str) -> None:
    """Print as json or yaml."""
    if output_format == "json":
        click.echo(as_json(content, indent=2))
        return
    import yaml  # noqa: PLC0415 - takes 15 ms

    click.echo(yaml.safe_dump(content, sort_keys=False, allow_unicode=_is_printable(content)), nl=False)


def print_record(content: Mapping[str, Any], output_format: str) -> None:
    """Print one record of a stream: a line of JSON, or a YAML document."""
    if output_format == "json":
        click.echo(as_json(content))
    else:
        click.echo("---")
        print_data(content, output_format)


def print_lines(lines: Iterable[str]) -> None:
    """Print lines."""
    for line in lines:
        click.echo(line)


def print_table(table: Table, nothing: str, *, headers: bool = True) -> None:
    """Print a table. If it has no rows, print `nothing` on standard error instead, as kubectl does."""
    if table.rows:
        print_lines(table.lines(headers=headers))
    else:
        click.echo(nothing, err=True)
