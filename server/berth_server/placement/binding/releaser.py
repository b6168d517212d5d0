"""After a failed attempt, frees the claims that keep an item or its group from fitting.

For example, a claim's devices were allocated on node-1, but the bind failed, and the Pod no longer fits there. The
claim ties the Pod to node-1 until its allocation is removed. This runs before preemption, because it evicts nobody.
"""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from functools import partial

import numpy as np
from typing_extensions import override

from berth_server.framework.binding import Releaser
from berth_server.framework.contracts import PluginError
from berth_server.framework.cycle import Cycle
from berth_server.framework.cycle_state import guarded
from berth_server.groups.model.tree import leaves
from berth_server.objects.item import Item
from berth_server.observability.logging import Log
from berth_server.placement.binding.claim_writer import ClaimWriter
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.post_filter import PostFilter, PostFilterRequest, PostFilterResult
from berth_server.state.view import Rows


@dataclass(eq=False)
class ClaimReleaser(PostFilter):
    """A PostFilter that runs the Releaser plugins, and `_next` only if none of them has anything to do."""

    _reader: Reader
    _writer: ClaimWriter
    _log: Log
    _next: PostFilter | None

    @override
    async def run(self, request: PostFilterRequest) -> PostFilterResult:
        """Free at most one claim for each waiting item. The writes are not awaited: their watch events wake the key."""
        subject = request.preemptor  # the item or tree that has found no place
        suffix = ""  # the text to append to its status message; not empty once a claim is being freed
        items: Iterable[Item] = (
            [subject] if isinstance(subject, Item) else (item for leaf in leaves(subject.tree) for item in leaf.pending)
        )
        for item in items:
            if self._reader.profile_of(item, request.profile).may_release(item):
                try:
                    suffix = self._release(item, request.profile) or suffix
                except PluginError:
                    self._log.exception("internal error while freeing claims", item=item.title, run_uid=item.uid)
                await request.pause()
        if suffix or self._next is None:
            # A freed claim concerns this key alone, so the other keys of its class must not share that result.
            return PostFilterResult(suffix, shared=not suffix)
        return await self._next.run(request)

    @override
    def class_key(self, uid: str) -> Hashable:
        return None if self._next is None else self._next.class_key(uid)

    def _release(self, item: Item, profile: str) -> str:
        """Start to free one claim of an item. Return the text to add to its message, or "" if there is none to free."""
        state = self._reader.state
        if item.uid not in state.items or state.occupancy.where(item.uid):
            return ""  # it was deleted, reserved or assigned during a pause
        cycle = self._reader.new_cycle(state.items[item.uid], profile)
        # Each filter comes with the last rejection code of the filters before it, and its result of PreFilter.
        for plugin, offset, prepared in cycle.cycle_state.filters:
            # Only a plugin that allocates in this profile may free an allocation.
            if plugin in cycle.profile.reservers and isinstance(plugin, Releaser):
                reached = partial(_reached, cycle, offset)
                # `guarded` calls the plugin's method, and turns an exception into a PluginError.
                if writes := guarded(plugin.NAME, plugin.release, prepared, cycle.view, reached):
                    self._writer.undo(writes)
                    return f"; freeing {writes[0].title}"
        return ""


def _reached(cycle: Cycle, offset: int) -> Rows:
    """Return the rows that pass all filters before a plugin. Those filters have the rejection codes up to `offset`."""
    codes = cycle.filter()  # for each row, the code of its first rejection, or 0 if it is feasible
    return np.flatnonzero((codes == 0) | (codes > offset))
