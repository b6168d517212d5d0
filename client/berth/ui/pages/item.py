"""The page of one Run or Pod: the answer of `berth why`, and each plugin's result for each candidate."""

from contextlib import suppress
from functools import partial
from typing import Final

from berth.errors import PermissionDeniedError
from berth.ui import item_answer
from berth.ui.pages.page import Page, Query
from berth.ui.source import Source

# How many candidates the page shows at first, and after a click on the link for more.
_FEW_ROWS: Final = 20
_MORE_ROWS: Final = 200


async def show(source: Source, query: Query) -> Page:
    """Show the item that the path names. `rows=more` shows more candidates."""
    kind = "Pod" if query["kind"] == "pods" else "Run"
    namespace = query["namespace"]
    name = query["name"]
    session = source.session_in(namespace)
    rows = _MORE_ROWS if query.get("rows") == "more" else _FEW_ROWS

    async def explain() -> item_answer.ItemAnswer:
        item = session.item_ref(kind, name)
        return await item_answer.read(source.client, session, item, profile="", rows=rows)

    reading = await source.read(("item", kind, namespace, name, rows), explain)
    plan = reading.value.answer.plan
    group = plan.unschedulable.group or plan.fits.group  # either result names the item's group, if it has one
    workflow = await _workflow_of(source, namespace, name) if kind == "Run" else ""
    values = {"kind": kind, "found": reading.value, "group": group, "workflow": workflow}
    return Page("item.html", name, values, reading)


async def _workflow_of(source: Source, namespace: str, name: str) -> str:
    with suppress(PermissionDeniedError):
        list_run = partial(source.client.list_runs, namespace=namespace, names=[name])
        reading = await source.read(("run", namespace, name), list_run)
        return next((run.workflow_run for run in reading.value.runs), "")
    return ""
