"""Shows standing reservations in ListReservations and in the answer of Explain.

A standing reservation keeps capacity, as it is freed, for an item or group that has waited long. Its soft form is
steering, with which other items use that capacity last. Either can make a placement look wrong, so the answers name it.
"""

from collections.abc import Iterable, Iterator

from berth_server.api import results
from berth_server.framework.steering import steering_of
from berth_server.objects.clock import SECOND
from berth_server.objects.item import Item
from berth_server.objects.selectors import Selector
from berth_server.objects.timestamps import instant
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.state.cluster import ClusterState


def standing_rows(state: ClusterState, namespace: str, selector: Selector) -> Iterator[results.ReservationInfo]:
    """Yield a row for each candidate of each standing reservation that has a matching member."""
    for standing in state.holds.standings:
        members = filter(None, map(state.items.get, standing.members))
        if namespace not in ("", standing.namespace) or not any(selector.matches(item.labels) for item in members):
            continue
        # `kept` has the amounts that are kept on each candidate, by UID. A candidate may be gone.
        for uid in standing.kept.keys() & state.candidates.keys():
            yield results.ReservationInfo(
                id="",
                kind=standing.kind,
                namespace=standing.namespace,
                name=standing.name,
                uid=standing.uid,
                candidate=state.candidates[uid].ref,
                requests=dict(standing.kept[uid]),
                state=results.ReservationState.STANDING,
                held_until=None if standing.expected_start is None else instant(standing.expected_start),
                owner="queue",
                created_at=instant(standing.created_at),
            )


def standing_notes(state: ClusterState, item: Item, now: int) -> list[str]:
    """Return a sentence if capacity is kept for the item. `now` is in wall microseconds."""
    standing = state.holds.standing_of(item.uid)
    if standing is None:
        return []
    if standing.is_soft:  # steering
        # `gathered` has the candidates on which some members of the gang fit already.
        where = _some_of(state, {*standing.kept, *(candidate for _, candidate in standing.gathered)})
        note = f"{standing.title} gathers capacity on {where}: others use it only if they fit nowhere else."
    else:
        where = _some_of(state, standing.kept)
        note = f"{standing.title} has a standing reservation: capacity that is freed on {where} is kept for it."
        if standing.expected_start is not None:
            note += f" By declared run times, all of it is free in {max(standing.expected_start - now, 0) // SECOND}s."
    return [note] if where else []


def steering_notes(evaluation: Evaluation) -> list[str]:
    """Return a sentence if steering keeps an item that fits off the candidate with the highest score."""
    ranked = evaluation.ranked
    steering = steering_of(evaluation.cycle)
    top = int(ranked.rows[ranked.total.argmax()])  # the row with the highest score; `best` counts steering too
    if steering is None or top == ranked.best():
        return []
    name = evaluation.cycle.view.columns.names[top]
    return [f"{name} has the highest score, but is used last: {steering.detail(top)}."]


def _some_of(state: ClusterState, uids: Iterable[str]) -> str:
    """Name some candidates, as in `n1 and 3 more`. Return "" if all are gone."""
    names = sorted(state.candidates[uid].name for uid in uids if uid in state.candidates)
    if not names:
        return ""
    first, *others = names
    return f"{first} and {len(others)} more" if others else first
