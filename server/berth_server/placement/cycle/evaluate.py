"""The Filter and Score RPCs. They reserve nothing."""

import numpy as np

from berth_server.api import paging, results
from berth_server.api.requests import (
    FilterRequest,
    ScoreRequest,
)
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.diagnosis import diagnose, invalid_spec_diagnosis
from berth_server.placement.cycle.rows import best_rows, candidate_at, chosen, filter_row, named_rows


async def filter_candidates(reader: Reader, request: FilterRequest) -> results.FilterResult:
    """See ports.Service."""
    item = await reader.locate_for_cycle(request.item, request.read)
    cycle = reader.new_cycle(item, request.read.profile)
    fault = _unevaluable(reader, item)
    if fault is not None:
        return results.FilterResult(reader.snapshot(cycle), item.pool, fault, ())
    kind = reader.kind(item)
    codes, columns = cycle.filter(), cycle.view.columns
    rows, token = paging.page(columns.names, request.page_size, request.page_token, str(columns.epoch))
    return results.FilterResult(
        reader.snapshot(cycle),
        item.pool,
        diagnose(cycle, codes, kind),
        [filter_row(cycle, codes, row, all_plugins=request.all_plugins) for row in rows],
        token,
    )


async def score_candidates(reader: Reader, request: ScoreRequest) -> results.ScoreResult:
    """See ports.Service."""
    item = await reader.locate_for_cycle(request.item, request.read)
    cycle = reader.new_cycle(item, request.read.profile)
    fault = _unevaluable(reader, item)
    if fault is not None:
        return results.ScoreResult(
            reader.snapshot(cycle), item.pool, fault, None, (), tuple(dict.fromkeys(request.candidates))
        )
    kind = reader.kind(item)
    codes, columns = cycle.filter(), cycle.view.columns
    ranked = cycle.score(np.flatnonzero(codes == 0))
    best = chosen(kind, cycle, ranked.best())
    unknown: list[str] = []
    if request.candidates:
        names = dict.fromkeys(request.candidates)
        unknown = [name for name in names if name not in columns.row_of_name]
        rows = named_rows(cycle, codes, ranked, [name for name in names if name in columns.row_of_name])
    else:
        rows = best_rows(cycle, ranked, request.limit)
    return results.ScoreResult(
        reader.snapshot(cycle),
        item.pool,
        diagnose(cycle, codes, kind),
        None if best < 0 else candidate_at(cycle, best),
        rows,
        unknown,
    )


def _unevaluable(reader: Reader, item: Item) -> results.Diagnosis | None:
    """Return a diagnosis if the item's spec cannot be evaluated, otherwise None."""
    found = reader.kind(item).unevaluable(item)
    return None if found is None else invalid_spec_diagnosis(*found)
