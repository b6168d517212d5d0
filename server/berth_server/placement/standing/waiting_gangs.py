"""Keeps a `WaitingGang` in the state for each gang that has found no place. Other Pods use the gang's new Nodes last.

An autoscaler adds Nodes for a gang one by one, and a small Pod should not take the first of them. So the record is
stored before the members show that they are unschedulable, which is what makes an autoscaler act.

A Node is new for a gang if it was created after the gang's first member, or was still starting at the gang's first
attempt. The Node stops being new once it is older than the setting `giveUpAfter`, because a Node that is not ready for
the gang by then will never be. The record stores both rules as one time: the Nodes created after `new_after` are new.

A `Recipient` is a waiting gang with its pending members. The record has a `StandingReservation` without a plan, which
keeps nothing, and only names the gang and says which of two gangs gets a new Node first.
"""

from collections.abc import Sequence
from dataclasses import replace

from berth_server.framework.steering import creation_times
from berth_server.groups.algorithm.context import Pause
from berth_server.groups.algorithm.likeness import classify_by_spec
from berth_server.kinds.pod.model.neighbours import is_being_set_up
from berth_server.kinds.pod.model.node import facts_of
from berth_server.objects.candidate import NODES, Candidate
from berth_server.objects.clock import SECOND
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.groups.rejections import blocking_refusals
from berth_server.placement.standing.eligibility import StandingEligibility
from berth_server.placement.standing.planner import StandingPlan
from berth_server.placement.standing.recipients import Recipient, Recipients
from berth_server.placement.standing.records import build_standing
from berth_server.queue.wait import WaitReason
from berth_server.state.kept_places import WaitingGang


class WaitingGangs:
    """Stores and updates the records. The state ends one by itself when a member is placed or deleted."""

    def __init__(self, context: ContextParts, recipients: Recipients, eligibility: StandingEligibility) -> None:
        self._reader = context.reader
        self._state = context.state
        self._queue = context.queue
        self._recipients = recipients
        self._eligibility = eligibility

    async def note(self, recipient: Recipient, pause: Pause) -> None:
        """Store what the recipient needs, if it is a gang that new Nodes could start."""
        pods = [member for member in recipient.members if member.pool == NODES]
        can_use_nodes = (
            pods and recipient.is_gang and not await blocking_refusals(self._reader, recipient.tree, "", pause)
        )
        if not can_use_nodes or not self._recipients.still_waits(recipient):
            self.forget(recipient.entry.uid)
            return

        view = self._state.view(pods[0])
        arrival = min(pod.arrival for pod in pods)
        old = self._state.kept_places.waiting_gangs.get(recipient.entry.uid)
        new_after = old.new_after if old else min([arrival, *view.facet("before starts", _times_before_starts)])
        standing = build_standing(recipient, StandingPlan(), (), created_at=arrival, only_steers=True)
        examples = tuple((equal[0].uid, len(equal)) for equal in classify_by_spec(pods))
        self._store(WaitingGang(standing, examples, new_after))

    def forget(self, uid: str) -> None:
        """Remove the record of the gang with this root UID, if it has one."""
        if gang := self._state.kept_places.waiting_gangs.get(uid):
            self._state.remove_related(gang.related.key)

    async def check(self, pause: ShortSteps) -> None:
        """Forget the gangs that no longer wait for capacity, and the Nodes that are no longer new."""
        gangs = self._state.kept_places.waiting_gangs
        async for uid in pause.each(list(gangs)):
            if uid not in self._queue or self._queue.waits_for(uid, WaitReason.NOT_ELIGIBLE):
                self.forget(uid)
            elif uid in gangs:
                self._store(gangs[uid])

    def _store(self, gang: WaitingGang) -> None:
        """Store the record without the Nodes that are too old by now, unless the state has an equal one."""
        example_uid, _count = gang.examples[0]
        example = self._state.items.get(example_uid)
        if example is None:
            self.forget(gang.standing.uid)
            return
        created = creation_times(self._state.view(example))
        is_too_old = created <= self._reader.clock.wall() - round(self._eligibility.config.give_up_after * SECOND)
        current = replace(gang, new_after=int(created.max(where=is_too_old, initial=gang.new_after)))
        if current != self._state.kept_places.waiting_gangs.get(gang.standing.uid):
            self._state.put_related(current.related)


def _times_before_starts(nodes: Sequence[Candidate]) -> list[int]:
    """Return the moment before the creation of each Node that is still starting."""
    return [node.created - 1 for node in nodes if facts_of(node).is_starting or is_being_set_up(node)]
