"""Notes whether anything that concerns a standing reservation has changed, so that a review need not plan again.

For example, a gang waits for GPU Nodes whose jobs run for hours. The Pods that come and go on CPU Nodes meanwhile do
not concern the gang, unless its affinity or spreading counts them.
"""

from collections.abc import Sequence

from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.context import Pause
from berth_server.groups.algorithm.likeness import classify_by_spec
from berth_server.kinds.pod.preemption import reach_of
from berth_server.objects.changes import ChangeKind
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.updates import Update
from berth_server.placement.standing.reach import Reaches
from berth_server.placement.standing.recipients import Recipient
from berth_server.state.events import StateEvent


class _Basis(Mutable):
    """What a plan was made from."""

    inputs: object
    """The part that is cheap to compare. Updates of the state report the rest."""
    reach: set[str]
    """The UIDs of the candidates that any member could use."""
    examples: list[Item]
    """A member of each class."""
    reads_related: bool = False
    """Whether a filter reads related objects for a member, such as claims."""
    is_planned: bool = False
    """False while the planning is under way, and if it has failed halfway."""


class Concerns:
    """Keeps the basis of each plan until an update concerns that plan."""

    def __init__(self, context: ContextParts) -> None:
        self._reader = context.reader
        self._state = context.state
        self._unchanged: dict[str, _Basis] = {}
        """By the UID of the recipient."""
        context.ingest.subscribe(self._updated)

    def has_changed(self, recipient: Recipient, closed: frozenset[str]) -> bool:
        """Whether anything that concerns the recipient's reservation has changed since `watch`."""
        basis = self._unchanged.get(recipient.entry.uid)
        return basis is None or not basis.is_planned or basis.inputs != self._inputs_of(recipient, closed)

    async def watch(self, recipient: Recipient, closed: frozenset[str], pause: Pause) -> None:
        """Look out for changes from now on. Call this before the planning, because that pauses."""
        basis = _Basis(self._inputs_of(recipient, closed), reach=set(), examples=[])
        self._unchanged[recipient.entry.uid] = basis
        reaches = Reaches(self._reader)
        for member, *_equal in classify_by_spec(recipient.members):
            await pause()
            basis.reach |= reaches.of_items([member])
            basis.examples.append(self._reader.profile_of(member).with_defaults(member, self._state.view(member)))
            basis.reads_related = basis.reads_related or self._reads_related(member)

    def note_planned(self, recipient: Recipient) -> None:
        """Note that the planning after `watch` is complete."""
        if basis := self._unchanged.get(recipient.entry.uid):
            basis.is_planned = True

    def _inputs_of(self, recipient: Recipient, closed: frozenset[str]) -> object:
        kept_places = self._state.kept_places
        own = kept_places.standing(recipient.entry.uid)
        member = recipient.members[0]
        ahead = [standing.assignments for standing in kept_places.standings_against(member)]
        own_plan = own and (own.created_at, own.is_soft, own.assignments)
        return recipient.entry, recipient.tree, id(self._reader.profile_of(member)), closed, own_plan, ahead

    def _reads_related(self, member: Item) -> bool:
        try:
            filters = self._reader.new_cycle(member).cycle_state.filters
        except PluginError:
            return True
        hints = (hint for plugin, _offset, _prepared in filters for each in plugin.HINTS.values() for hint in each)
        return any(hint.kind is ChangeKind.RELATED_CHANGED for hint in hints)

    def _updated(self, change: Update) -> None:
        if not self._unchanged:
            return
        for uid, basis in list(self._unchanged.items()):
            if self._state.kept_places.standing(uid) is None or self._concerns(basis, change):
                del self._unchanged[uid]

    def _concerns(self, basis: _Basis, change: Update) -> bool:
        if any(self._is_in_the_way(basis, item) for item in (change.before, change.after) if item is not None):
            return True
        return any(self._event_concerns(basis, event) for event in change.events)

    def _event_concerns(self, basis: _Basis, event: StateEvent) -> bool:
        match event.change:
            case ChangeKind.CAPACITY_RELEASED:
                return event.subject in basis.reach
            case ChangeKind.TARGET_ADDED | ChangeKind.TARGET_REMOVED:
                item = self._state.items.get(event.subject)
                return item is not None and self._is_in_the_way(basis, item)
            case ChangeKind.RELATED_CHANGED:
                return basis.reads_related
            case _:
                return True  # a candidate has changed, and so may the reach

    def _is_in_the_way(self, basis: _Basis, item: Item) -> bool:
        """Whether the item has a place that a member could use, or one from which it affects a member."""
        name = item.assigned_name or item.nominated
        named = self._state.candidate_named(item.pool, name) if name else None
        candidate_uid = self._state.reserved_on(item.uid) or (named.uid if named else item.assigned_uid)
        if not candidate_uid:
            return False
        return candidate_uid in basis.reach or _affects_from_afar(item, basis.examples)


def _affects_from_afar(placed: Item, members: Sequence[Item]) -> bool:
    """Whether affinity, spreading or a common claim joins the placed item and a member."""
    for member in members:
        if member.kind != placed.kind or not (member.effects or placed.effects or member.pool == placed.pool):
            continue
        if reach_of(placed, member) or set(placed.claim_names) & set(member.claim_names):
            return True
    return False
