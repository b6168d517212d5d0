"""The page of Runs: all Runs of a pool, whatever their phase."""

from typing import Final

from berth.cli.get import columns
from berth.ui.pages.page import Page, Query
from berth.ui.source import Source
from berth.v1.inspection_service_pb2 import RunSummary

_PAGE_SIZE: Final = 500


async def show(source: Source, query: Query) -> Page:
    """Show the Runs of a `namespace` and a `runtime`, by name. `after` is the token of a later page."""
    selection = query["namespace"], query.get("runtime", ""), query.get("after", "")
    reading = await source.read(("runs", *selection), lambda: _read_runs(source, *selection))
    runs, next_token = reading.value
    values = {"runs": runs, "next_token": next_token, "columns": columns, "now": await source.now()}
    return Page("runs.html", "Runs", values, reading)


async def _read_runs(source: Source, namespace: str, runtime: str, token: str) -> tuple[list[RunSummary], str]:
    """Read on until there is a page of the runtime's Runs. The API cannot select by runtime."""
    runs: list[RunSummary] = []
    while True:
        page = await source.client.list_runs(namespace=namespace, page_size=_PAGE_SIZE, page_token=token)
        runs += [run for run in page.runs if runtime in ("", run.runtime)]
        token = page.next_page_token
        if not token or len(runs) >= _PAGE_SIZE:
            return runs, token
