"""The template environment, and the links between pages. Every value is escaped unless a template says otherwise."""

import re
from collections.abc import Callable
from functools import cache, lru_cache
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, urlencode

from jinja2 import Environment, FileSystemLoader, StrictUndefined
from markupsafe import Markup

from berth import amounts
from berth.cli.explain import matrices
from berth.cli.get import columns
from berth.cli.output.table import cut, printable
from berth.cli.why.pending_text import all_clear
from berth.cli.wording import runtime_text
from berth.cli.wording.group_text import counted
from berth.cli.wording.item_text import caveat
from berth.cli.wording.preemption_text import losses
from berth.durations import span
from berth.ui import cluster_map
from berth.ui.outline import outline

STATIC: Final = Path(__file__).with_name("static")


def render(template: str, root: str = "./", **values: Any) -> str:
    """Render a file of `templates/`. `root` leads from the page to the first one, such as `./../../`."""
    return _environment(root).get_template(template).render(values)


def relative_to(root: str, build_link: Callable[..., str]) -> Callable[..., str]:
    """Make the links of a function relative, so that they stay below the secret path without naming it."""
    return lambda *arguments, **query: root + build_link(*arguments, **query).removeprefix("/")


def url(path: str, **query: object) -> str:
    """Return a link with the query parameters that are not None."""
    given = {name: value for name, value in query.items() if value is not None}
    return f"{path}?{urlencode(given, safe='/')}" if given else path


def tab_url(section: str, namespace: str | None) -> str:
    """Return the link to a section."""
    return url("/" if section == "cluster" else f"/{section}", namespace=namespace)


def object_url(
    kind: str, namespace: str, name: str, *, tab: str = "", scope: str | None = None, **query: object
) -> str:
    """Return the link to a Run, a Pod, a group or a WorkflowRun. Its page keeps the `tab` and the chosen `scope`."""
    segments = (f"{kind.lower()}s", namespace or "default", name)
    path = "/" + "/".join(quote(segment, safe="") for segment in segments)
    is_usual_tab = tab in ("", {"Pod": "waiting", "Run": "runs", "WorkflowRun": "runs"}.get(kind, "groups"))
    return url(path, **query, tab=None if is_usual_tab else tab, namespace=scope)


def percent(part: float, whole: float = 1) -> int:
    """Return a share for the classes that size bars. Only an empty bar is 0, and only a full one is 100."""
    if part <= 0:
        return 0
    if part >= whole:
        return 100
    rounded_down = int(100 * part / whole)
    return min(max(rounded_down, 1), 99)


@cache
def stylesheet() -> str:
    """Return the style sheet, with a generated class for each length of a bar.

    The Content-Security-Policy forbids inline styles. So a bar that is 40 % used and 10 % reserved has the classes
    `p40` and `r50`, and `s8` divides a bar into 8 segments.
    """
    lengths = "".join(f".p{length}{{--p:{length}%}}.r{length}{{--r:{length}%}}" for length in range(101))
    # A bar has at most 16 segments.
    slots = "".join(f".s{count}{{--slots:{count}}}" for count in range(2, 17))
    return f"{(STATIC / 'berth.css').read_text(encoding='utf-8')}{lengths}{slots}\n"


def _with_line_break_hints(name: str) -> Markup:
    """Insert line-break hints into a CamelCase name, so that ten plugin columns fit side by side."""
    return Markup("<wbr>").join(re.split(r"(?<=[a-z])(?=[A-Z])", name))


def _without_control_characters(value: object) -> object:
    """Blank out control characters, which can hide or reverse the text around them. HTML escaping leaves them in."""
    return printable(value) if isinstance(value, str) and not isinstance(value, Markup) else value


@lru_cache(maxsize=4)
def _environment(root: str) -> Environment:
    environment = Environment(
        loader=FileSystemLoader(Path(__file__).with_name("templates")),
        autoescape=True,
        finalize=_without_control_characters,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        auto_reload=False,
    )
    # The functions and modules that the templates use.
    environment.globals |= {"url": relative_to(root, url), "tab_url": relative_to(root, tab_url)}
    environment.globals |= {"percent": percent, "counted": counted}
    environment.globals |= {"span": span, "amounts": amounts, "matrices": matrices, "layout": cluster_map}
    environment.globals |= {"runtime_text": runtime_text, "columns": columns, "losses": losses, "outline": outline}
    environment.filters |= {"breakable": _with_line_break_hints, "cut": cut, "caveat": caveat, "all_clear": all_clear}
    return environment
