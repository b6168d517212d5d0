"""The page of one Run or Pod: the answer of `berth why`, and each plugin's result for each candidate."""

from typing import Final

from berth.ui import item_answer
from berth.ui.pages.page import Page, Query
from berth.ui.source import Source

_ROWS: Final = {"": 20, "more": 200}


async def show(source: Source, query: Query) -> Page:
    """Show the item that the path names. `rows=more` shows more candidates."""
    kind = "Pod" if query["kind"] == "pods" else "Run"
    namespace = query["namespace"]
    name = query["name"]
    session = source.session_in(namespace)
    rows = _ROWS.get(query.get("rows", ""), _ROWS[""])
    reading = await source.read(
        ("item", kind, namespace, name, rows),
        lambda: item_answer.read(source.client, session, session.item(kind, name), "", rows),
    )
    plan = reading.value.answer.plan
    values = {"kind": kind, "found": reading.value, "group": plan.unschedulable.group or plan.fits.group}
    return Page("item.html", name, values, reading)
