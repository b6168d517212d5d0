"""Shows standing reservations in lists and in the answer of Explain."""

from collections.abc import Iterator

from berth_server.api import results
from berth_server.objects.clock import SECOND
from berth_server.objects.item import Item
from berth_server.objects.selectors import Selector
from berth_server.objects.timestamps import instant
from berth_server.state.cluster import ClusterState


def standing_rows(state: ClusterState, namespace: str, selector: Selector) -> Iterator[results.ReservationInfo]:
    """Yield a row for each candidate of each standing reservation that has a matching member."""
    for standing in state.holds.standings:
        members = filter(None, map(state.items.get, standing.members))
        if namespace not in ("", standing.namespace) or not any(selector.matches(item.labels) for item in members):
            continue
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
    kept = standing.kept if standing else ()
    names = sorted(state.candidates[uid].name for uid in kept if uid in state.candidates)
    if standing is None or not names:
        return []
    where = names[0] + (f" and {len(names) - 1} more" if len(names) > 1 else "")
    start = standing.expected_start
    when = "" if start is None else f" By declared run times, all of it is free in {max(start - now, 0) // SECOND}s."
    return [f"{standing.title} has a standing reservation: capacity that is freed on {where} is kept for it.{when}"]
