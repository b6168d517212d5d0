"""The page of all configuration keys, from the classes that parse them. A key's text is its help or its docstring."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import MISSING, fields, is_dataclass
from functools import cache
from inspect import getfile
from pathlib import Path
from typing import Any, Final, get_args, get_origin, get_type_hints

import griffe

from berth.cli.connection.settings import Settings as Context
from berth.durations import span
from berth.manifests.schema import camel_case, expected, without_none
from berth_server.config.drive import DriveSettings
from berth_server.config.loading import Sections
from berth_server.config.options import flag_of, options_of
from berth_server.config.settings import Settings
from tools.reference.markdown import code, table

_HEAD: Final = ("key", "value", "default", "meaning")


def keys() -> Iterator[str]:
    """Yield the blocks of the page."""
    yield (
        "[Configuration](../reference/configuration.md) shows how to set these. The chart has its own"
        " [values](../../charts/berth/README.md), and takes any key of the server's file under `config`."
    )
    yield "## The server"
    yield table(("flag", "variable", "key in the file", "value", "meaning"), _flags(Settings, has_file=True))
    for name, schema in get_type_hints(Sections).items():
        key = camel_case(name)
        yield f"## {key}"
        yield _meaning(Sections, name)
        yield table(_HEAD, _rows(schema, key))
    yield "## An external driver"
    yield "`berth-server drive` reads no configuration file."
    yield table(("flag", "variable", "value", "meaning"), _flags(DriveSettings, has_file=False))
    yield "## The command line"
    yield "`berth` has its own [file](../reference/cli.md#which-server), in which `current-context` names a context."
    yield table(_HEAD, _rows(Context, "contexts.NAME", key_of=lambda name: name.replace("_", "-")))


def _flags(settings: type[Any], *, has_file: bool) -> Iterator[list[str]]:
    for name, setting in options_of(settings).items():
        names = [code(flag_of(name)), code(f"BERTH_{name.upper()}")]
        if has_file:
            names.append(code(camel_case(name)) if setting.in_file else "")
        yield [*names, setting.click["metavar"].replace("|", ", "), setting.click["help"]]


def _rows(schema: Any, path: str, key_of: Callable[[str], str] = camel_case) -> Iterator[list[str]]:
    """Yield a row for each key below `path`; none if `schema` is that of a plain value."""
    if get_origin(schema) is tuple:
        yield from _rows(get_args(schema)[0], f"{path}[]")
    elif get_origin(schema) is Mapping:
        yield from _rows(get_args(schema)[1], f"{path}.NAME")
    elif isinstance(schema, type) and is_dataclass(schema):
        types = get_type_hints(schema, include_extras=True)
        for field in fields(schema):
            key = f"{path}.{key_of(field.name)}"
            value = without_none(types[field.name])
            if below := list(_rows(value, key)):
                yield from below
                continue
            default = field.default if field.default_factory is MISSING else None
            yield [code(key), _value(value), _default(default), _meaning(schema, field.name)]


def _value(schema: Any) -> str:
    return {tuple: "a list", Mapping: "an object"}.get(get_origin(schema)) or expected(schema)


def _default(value: object) -> str:
    match value:
        case None | "" | ():
            return ""
        case bool():
            return code(str(value).lower())
        case float():
            return code(span(value) if value else "0")
        case tuple():
            return code(f"[{', '.join(value)}]")
        case _:
            return "required" if value is MISSING else code(str(value))


def _meaning(schema: type[Any], name: str) -> str:
    docstring = _source(Path(getfile(schema)))[schema.__name__][name].docstring
    assert docstring, f"{schema.__name__}.{name} needs a docstring for the page of configuration keys"
    return " ".join(docstring.value.partition("\n\n")[0].split())


@cache
def _source(path: Path) -> griffe.Module:
    """Parse a module, because Python does not keep the docstrings of attributes."""
    return griffe.visit(path.stem, path, path.read_text(encoding="utf-8"))
