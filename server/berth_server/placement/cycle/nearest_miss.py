"""Describes nearest misses: how close the best rejected candidate comes to fitting.

"7 InsufficientCapacity" does not say whether one cpu is missing or fifty. So for each reason, a diagnosis also names
one candidate with what the item needs and what is free there. `group_miss_text` says the same of a group.

A row is a candidate's index in the pool, and a code is the number of a rejection reason.
"""

from collections.abc import Sequence

from berth.amounts import needed, rounded, shortage
from berth_server.api.results import ReasonCount
from berth_server.framework.contracts import Lack
from berth_server.framework.cycle import Cycle
from berth_server.framework.kind import Kind
from berth_server.framework.plain_advice import in_words
from berth_server.objects.candidate import Candidate, CandidateRef
from berth_server.objects.clock import SECOND
from berth_server.state.view import Rows, View


def with_nearest_miss(kind: Kind, cycle: Cycle, rows: Rows, code: int, now: int | None) -> ReasonCount:
    """Describe the rows that were rejected with `code`, and their nearest miss.

    With `now`, in wall microseconds, the text also says how old a stale heartbeat is, or how many rows come as close.
    """
    plugin, reason = cycle.profile.reasons[code - 1]  # codes begin at 1
    view = cycle.view
    is_unavailable = reason in kind.messages.unavailable  # these candidates accept no item at all
    if now is not None and is_unavailable and (silent := _longest_silent(view, rows)):
        # `stamp` is the time of the last heartbeat.
        text = "no heartbeat yet" if silent.stamp is None else f"oldest {max(now - silent.stamp, 0) // SECOND} s"
        return ReasonCount(plugin, reason, len(rows), text, silent.ref)
    # The kind may know what to blame for this reason. Otherwise the plugin names the row that comes closest.
    culprit = kind.messages.culprit(cycle.item, view, rows, reason) or cycle.nearest(rows, code)
    if culprit is None:
        return ReasonCount(plugin, reason, len(rows))
    text = culprit.note or "; ".join(
        _needs(kind, lack) + _held(kind, view, culprit.row, lack) for lack in culprit.lacks
    )
    if now is not None and culprit.lacks and (ties := _ties(cycle, rows, culprit.lacks)) > 1:
        text += f" on {ties} {kind.messages.candidates}"
    nearest = None
    if culprit.row >= 0:  # -1 means that no candidate comes closer than the others
        nearest = CandidateRef(view.columns.names[culprit.row], view.columns.uids[culprit.row])
    return ReasonCount(plugin, reason, len(rows), text, nearest, culprit.lacks, culprit.missing_kind)


def group_miss_text(
    kind: Kind, members: int, totals: Sequence[tuple[Lack, int]], others: Sequence[ReasonCount], *, exact: bool
) -> str:
    """Describe what a group lacks, for example `lacks 2 members: needs 16 gpu, has 14 free`.

    `members` is the number of members without a place, and an upper bound unless `exact`. `totals` pairs the group's
    shortage of each resource with one member's request. `others` are the rejections that are not about resources.
    """
    words = [_free(kind, total, request) for total, request in totals]
    for rejected in others:
        words.append(_ruled_out(kind, rejected, follows_others=bool(words)))
    causes = "; ".join(words) or f"there are no {kind.messages.candidates.title()}"
    if members == 1:
        count = "1 member"
    elif exact:
        count = f"{members} members"
    else:
        count = f"up to {members} members"
    return f"lacks {count}: {causes}"


def _ruled_out(kind: Kind, rejected: ReasonCount, *, follows_others: bool) -> str:
    """Return a clause such as `2 other Nodes are cordoned`."""
    noun = kind.messages.candidates.title()
    verb = "are"
    if rejected.count == 1:
        noun = noun.removesuffix("s")
        verb = "is"
    phrase = kind.messages.phrases.get(rejected.reason) or in_words(rejected.reason)
    predicate = kind.advice.ruled_out(rejected.reason, rejected.count) or f"{verb} ruled out ({phrase})"
    return f"{rejected.count} {'other ' if follows_others else ''}{noun} {predicate}"


def _needs(kind: Kind, lack: Lack) -> str:
    return shortage(kind.name, lack.resource, lack.needs, lack.free)


def _held(kind: Kind, view: View, row: int, lack: Lack) -> str:
    """Return a remark on how much of the lacking resource is held there for nominated items, or "" if none is."""
    index = view.columns.resources.get(lack.resource)
    if view.nominated is None or index is None:
        return ""
    units = view.nominated.item(index, row)  # `nominated` is an array of the held amounts, by resource and row
    if not units:
        return ""
    return f" ({needed(kind.name, lack.resource, units)} held for nominated {kind.messages.items})"


def _free(kind: Kind, total: Lack, request: int) -> str:
    """Describe a group's shortage of one resource. The total may suffice, but be spread over too many candidates."""
    needs, piece = (needed(kind.name, total.resource, units) for units in (total.needs, request))
    free = rounded(kind.name, total.resource, total.free)
    if total.free < total.needs:
        return f"needs {needs} {total.resource}, has {free} free"
    return f"has {free} {total.resource} free, but not in pieces of {piece}"


def _ties(cycle: Cycle, rows: Rows, lacks: Sequence[Lack]) -> int:
    """Count the rows that would fit the item if they gained the amounts that the nearest row lacks."""
    free = cycle.view.free()
    # Of a lacking resource, a row must have as much free as the nearest row. Of any other, the full request.
    least_free = dict(cycle.item.requests) | {lack.resource: lack.free for lack in lacks}
    for resource, amount in least_free.items():
        if (index := cycle.view.columns.resources.get(resource)) is not None:
            rows = rows[free[index, rows] >= amount]
    return len(rows)


def _longest_silent(view: View, rows: Rows) -> Candidate | None:
    """If the rows are unavailable because of stale heartbeats, return the candidate with the oldest heartbeat."""
    candidates = [candidate for row in rows if (candidate := view.candidate_named(view.columns.names[row]))]
    first = candidates[0]
    if first.silent is None:
        return None  # these candidates send no heartbeats
    # All rows have the same code for why they are unavailable. It comes from the heartbeat, or from the object itself.
    code = view.columns.availability[rows[0]]
    stale_code, _clock_skew_code = first.silent
    if code != stale_code or code == first.unavailable:
        return None
    return min(candidates, key=lambda candidate: candidate.stamp or 0)
