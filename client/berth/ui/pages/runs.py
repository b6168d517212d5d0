"""The page of Runs: the placed ones, then the Pending ones by priority and age, and then those that have ended."""

from collections import Counter
from functools import partial
from math import ceil
from typing import Final

from berth import listing
from berth.cli.failures import ServerError
from berth.cli.why.explanation import explain_pending_items
from berth.ui.pages.page import Page, Query, first, page_index
from berth.ui.source import Source
from berth.v1.inspection_service_pb2 import RunSummary

_PAGE_SIZE: Final = 50
_MAX_RUNS: Final = 20_000
_LIVE_PHASES: Final = ("Scheduled", "Running", "Ready", "Finalizing", "Pending")
_PHASES: Final = (*_LIVE_PHASES, "Succeeded", "Failed", "Timeout", "Cancelled")


async def show(source: Source, query: Query) -> Page:
    """Show one `page` of the Runs of a `namespace`, a `runtime`, a `phase` and a `team`."""
    phase = query.get("phase", "").capitalize()
    if phase and phase not in _PHASES:
        raise ServerError("INVALID_ARGUMENT", f"The phase of a Run is one of {', '.join(_PHASES)}.")
    selection = query["namespace"], query.get("runtime", ""), phase
    reading = await source.read(("runs", *selection), lambda: _read_runs(source, *selection))
    runs = [run for run in reading.value if query.get("team", "") in ("", run.share)]

    page_count = ceil(len(runs) / _PAGE_SIZE)
    number = page_index(query.get("page"), page_count)
    notes = []
    if len(reading.value) == _MAX_RUNS:
        notes.append(f"Only the first {_MAX_RUNS:,} Runs by name were read. Choose a runtime or a phase.")
    values = {
        "runs": runs[number * _PAGE_SIZE : (number + 1) * _PAGE_SIZE],
        "counts": Counter(run.phase for run in runs),
        "phases": _PHASES,
        "chosen_phase": phase,
        "has_teams": any(run.share for run in reading.value) or bool(query.get("team")),
        "number": number,
        "page_count": page_count,
        "notes": notes,
        "now": await source.now(),
    }
    return Page("runs.html", "Runs", values, reading)


async def show_workflow(source: Source, query: Query) -> Page:
    """Show what `berth why` says about the jobs of the WorkflowRun that the path names."""
    namespace = query["namespace"]
    workload = f"WorkflowRun/{query['name']}"
    explain = partial(explain_pending_items, source.client, source.session_in(namespace), namespace, "", workload, "")
    reading = await source.read((workload, namespace), explain)
    return Page("workflow.html", query["name"], {"lines": reading.value.lines}, reading)


async def _read_runs(source: Source, namespace: str, runtime: str, phase: str) -> list[RunSummary]:
    rows = listing.runs(source.client, namespace=namespace, runtime=runtime, phases=[phase] if phase else [])
    return sorted(await first(rows, _MAX_RUNS), key=_order)


def _order(run: RunSummary) -> tuple[int, int, int]:
    if run.phase in _LIVE_PHASES:
        return _LIVE_PHASES.index(run.phase), -run.priority, run.created_at.seconds
    return len(_LIVE_PHASES), 0, -run.created_at.seconds
