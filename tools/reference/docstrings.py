"""Writes a class, a function or a constant as plain Markdown, from its source as griffe reads it."""

import re
from collections.abc import Iterable, Iterator
from typing import Any, Final

from tools.reference.markdown import code, table

_ONE_LINE_WIDTH: Final = 100
"""A longer signature gets a line for each argument."""
_RUFF_WIDTH: Final = 120
"""`make lint` also checks the format of code blocks in Markdown."""
_STARS: Final = {"var_positional": "*", "var_keyword": "**"}
_TABLE_HEADS: Final = {"parameters": ("argument", "meaning"), "raises": ("raises", "when")}
_INTERNAL: Final = frozenset(
    {"acquire", "end_for_close", "until_lost", "renewer", "from_rpc_error", "from_status", "from_failure"}
)
"""These members have no underscore because other modules of the SDK use them."""


def entry(source: Any, name: str, *, with_constructor: bool = False) -> Iterator[str]:
    """Yield the section of a function, a constant, or a class with all its members. `name` is what users write."""
    yield f"### {name}"
    if source.is_function:
        yield _signature(source, name)
    if source.is_attribute:
        yield _definition(source, name)
    if not source.is_class:
        yield from _prose(source)
        return

    yield from class_overview(source, name, with_constructor=with_constructor)
    yield from attributes(source)
    for method in methods(source):
        yield from entry(method, f"{source.name}.{method.name}")


def class_overview(source: Any, name: str, *, with_constructor: bool) -> Iterator[str]:
    """Yield the description of a class and of its constructor."""
    constructor = source.all_members.get("__init__") if with_constructor else None
    if constructor is not None:
        yield _signature(constructor, name)
    yield from _prose(source)
    if constructor is not None:
        yield from _prose(constructor)


def attributes(source: Any) -> Iterator[str]:
    """Yield the table of a class's attributes, if it has any."""
    if rows := list(_attribute_rows(source)):
        yield table(["attribute", "meaning"], rows)


def methods(source: Any) -> list[Any]:
    """Return the public methods of a class, also the inherited ones."""
    return [member for member in _documented_members(source) if member.is_function]


def summary(classes: Iterable[Any]) -> str:
    """Return a table with a row for each class."""
    return table(["class", "meaning"], [[code(each.name), _one_line(each.docstring.value)] for each in classes])


def _documented_members(source: Any) -> list[Any]:
    members = [member.final_target if member.is_alias else member for member in source.all_members.values()]
    public = [member for member in members if not member.name.startswith("_") and member.name not in _INTERNAL]
    return sorted((member for member in public if member.docstring), key=lambda member: member.lineno)


def _attribute_rows(source: Any) -> Iterator[list[str]]:
    """Attributes are described either in the class's docstring, or in one of their own."""
    for section in source.docstring.parsed:
        if section.kind.name == "attributes":
            yield from ([code(each.name), _one_line(each.description)] for each in section.value)
    for member in _documented_members(source):
        if member.is_attribute:
            yield [code(member.name), _one_line(member.docstring.value)]


def _prose(source: Any) -> Iterator[str]:
    """Yield the paragraphs of a docstring, and a table for its arguments or exceptions."""
    for section in source.docstring.parsed if source.docstring else ():
        kind = section.kind.name
        if kind == "text":
            yield section.value
        elif kind != "attributes":
            rows = [[code(_subject_of(each)), _one_line(each.description)] for each in section.value]
            yield table(_TABLE_HEADS[kind], rows)


def _subject_of(row: Any) -> str:
    """Return the name of an argument, or the class of an exception."""
    return str(getattr(row, "name", row.annotation))


def _definition(constant: Any, name: str) -> str:
    """Return a code block with a constant or a type alias, wrapped as ruff would wrap it."""
    value = _without_modules(constant.value)
    text = f"{name} = {value}"
    if len(text) > _RUFF_WIDTH:
        text = f"{name} = (\n    {value}\n)"
    return f"```py\n{text}\n```"


def _signature(function: Any, name: str) -> str:
    """Return a code block that shows how the function is called, as with `await` or `with`."""
    returns = _without_modules(function.returns)
    decorators = {str(decorator.value) for decorator in function.decorators}
    head = f"{name}("
    tail = ")" if returns == "None" else f") -> {returns}"
    if "contextmanager" in decorators:
        head = f"with {head}"
        tail = "):"
    elif "async" in function.labels:
        head = f"await {head}"

    arguments = list(_arguments(function))
    text = head + ", ".join(arguments) + tail
    if len(text) > _ONE_LINE_WIDTH:
        text = "\n".join([head, *(f"    {argument}," for argument in arguments), tail])
    return f"```py\n{text}\n```"


def _arguments(function: Any) -> Iterator[str]:
    has_star = False
    for parameter in function.parameters:
        if parameter.name in ("self", "cls"):
            continue
        stars = _STARS.get(parameter.kind.name, "")
        if parameter.kind.name == "keyword_only" and not has_star:
            yield "*"
        has_star = has_star or bool(stars) or parameter.kind.name == "keyword_only"
        default = "" if stars or parameter.default is None else f" = {_default(function, parameter.default)}"
        yield f"{stars}{parameter.name}: {_without_modules(parameter.annotation)}{default}"


def _default(function: Any, default: Any) -> str:
    """Return a default, with the value in place of the name of a constant that users cannot see."""
    constant = function.module.members.get(str(default))
    is_hidden_constant = constant is not None and str(default).startswith("DEFAULT_")
    return _without_modules(constant.value if is_hidden_constant else default)


def _without_modules(expression: Any) -> str:
    """Return source text without the names under which the SDK imports the generated messages."""
    return re.sub(r"\b\w*pb\.", "", str(expression)).replace("'", '"')


def _one_line(paragraphs: str) -> str:
    line = " ".join(paragraphs.split())
    return line[0].upper() + line[1:]
