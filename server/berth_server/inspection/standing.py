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
    for each in state.standings:
        members = filter(None, map(state.items.get, each.members))
        if namespace not in ("", each.namespace) or not any(selector.matches(item.labels) for item in members):
            continue
        for uid in each.kept.keys() & state.candidates.keys():
            yield results.ReservationInfo(
                id="",
                kind=each.kind,
                namespace=each.namespace,
                name=each.name,
                uid=each.uid,
                candidate=state.candidates[uid].ref,
                requests=dict(each.kept[uid]),
                state=results.ReservationState.STANDING,
                held_until=None if each.expected_start is None else instant(each.expected_start),
                owner="queue",
                created_at=instant(each.created_at),
            )


def standing_notes(state: ClusterState, item: Item, now: int) -> list[str]:
    """Return a sentence if capacity is kept for the item. `now` is in wall microseconds."""
    found = state.standings.of_member(item.uid)
    names = sorted(state.candidates[uid].name for uid in (found.kept if found else ()) if uid in state.candidates)
    if found is None or not names:
        return []
    where = names[0] + (f" and {len(names) - 1} more" if len(names) > 1 else "")
    start = found.expected_start
    when = "" if start is None else f" By declared run times, all of it is free in {max(start - now, 0) // SECOND}s."
    return [f"{found.title} has a standing reservation: capacity that is freed on {where} is kept for it.{when}"]
