"""Keeps a `WaitingGang` in the state for each gang that has found no place, so that its new Nodes are used last.

The record is stored before the members show that they are unschedulable, and so before an autoscaler adds a Node for
them. A Node is *new* for a gang if it was created after the gang's first member, or was still starting at the gang's
first attempt. It stays new for `giveUpAfter`, because a Node that has no GPUs by then will not get any.

JOINED gathering (gather_places):
Finds where some members of a waiting gang fit right now, although the whole gang does not.

For example, a gang needs four whole Nodes, and an autoscaler has added the first. The gang gathers that Node, so that
other items use it last. To find such places, the gang is evaluated as if a single further member were enough.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from berth_server.framework.steering import creation_times
from berth_server.groups.algorithm.bounds import classify
from berth_server.groups.algorithm.context import Pause, PlacementContext
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.outcome import Outcome, Placed
from berth_server.groups.model.tree import Composite, Leaf, Tree, leaves
from berth_server.kinds.pod.model.neighbours import is_being_set_up
from berth_server.kinds.pod.model.node import NODES, facts_of
from berth_server.objects.candidate import Candidate
from berth_server.objects.clock import SECOND
from berth_server.objects.item import Item, Requests
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.rejections import blocking_refusals
from berth_server.placement.standing.planner import StandingPlan
from berth_server.placement.standing.recipients import Recipient, Recipients
from berth_server.placement.standing.records import build_standing
from berth_server.placement.standing.rules import StandingRules
from berth_server.queue.wait import WaitReason
from berth_server.state.kept_places import WaitingGang
from berth_server.state.trial import Trial


class WaitingGangs:
    """Stores and updates the records. The state ends one by itself when a member is placed or deleted."""

    def __init__(self, context: ContextParts, recipients: Recipients, rules: StandingRules) -> None:
        self._reader = context.reader
        self._state = context.state
        self._queue = context.queue
        self._recipients = recipients
        self._rules = rules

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
        standing = build_standing(recipient, StandingPlan(), (), created_at=arrival, is_soft=True)
        examples = tuple((equal[0].uid, len(equal)) for equal in classify(pods, by_labels=False))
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
        is_too_old = created <= self._reader.clock.wall() - round(self._rules.config.give_up_after * SECOND)
        current = replace(gang, new_after=int(created.max(where=is_too_old, initial=gang.new_after)))
        if current != self._state.kept_places.waiting_gangs.get(gang.standing.uid):
            self._state.put_related(current.related)


def _times_before_starts(nodes: Sequence[Candidate]) -> list[int]:
    """Return the moment before the creation of each Node that is still starting."""
    return [node.created - 1 for node in nodes if facts_of(node).is_starting or is_being_set_up(node)]


async def gather_places(reader: Reader, recipient: Recipient, pause: Pause) -> Sequence[Placed]:
    """Return a placement of as many members of a gang as fit right now."""
    if not recipient.is_gang:
        return ()
    # With the empty name of a profile, here and below, each member gets its own profile.
    if await blocking_refusals(reader, recipient.tree, profile="", pause=pause):
        return ()  # no Node could start this gang, for example because its launcher's claim is missing

    context = PlacementContext(reader.state, reader.engines_of(""), reader.kinds, Trial(reader.state), pause)
    tree = _with_lowest_minimums(recipient.tree, _relative_sizes(recipient.members))
    outcome = await _place_greedily(context, tree)

    # The scores prefer a domain with little capacity left, but the gang is closest to its start in the domain that
    # takes most members. If that is another one, raise the minimum so that only such a domain fits.
    count_in_chosen_domain = outcome.found
    count_in_roomiest_domain = max((domain.placed for domain in outcome.tried), default=0)
    if isinstance(tree, Leaf) and count_in_roomiest_domain > count_in_chosen_domain:
        stricter_tree = replace(tree, minimum=_already_counted(tree) + count_in_roomiest_domain)
        outcome = await _place_greedily(context, stricter_tree)
    return outcome.placed


async def _place_greedily(context: PlacementContext, tree: Tree) -> Outcome:
    """Evaluate the tree in one greedy pass, without a search for another placement if that fails.

    The pass skips the domains that cannot win, and does not steer away from the capacity that other gangs wait for.
    """
    return await evaluate(context, tree, search=False, skip=True, steer=False)


def _with_lowest_minimums(tree: Tree, sizes: Mapping[Requests, float]) -> Tree:
    """Return the tree with minimums that one more member meets, and with its large members first.

    In another order, a small launcher could take the one new Node, and a worker would no longer fit there.
    """
    if isinstance(tree, Composite):
        largest_first = sorted(tree.children, key=lambda child: _size_of_largest_member(child, sizes), reverse=True)
        children = tuple(_with_lowest_minimums(child, sizes) for child in largest_first)
        return replace(tree, minimum=1, children=children)
    pending = sorted(tree.pending, key=lambda item: sizes[item.requests], reverse=True)
    # Any member will do, so none stays `required`, as a master among workers otherwise is.
    return replace(tree, minimum=_already_counted(tree) + 1, pending=tuple(pending), required=frozenset())


def _already_counted(leaf: Leaf) -> int:
    """Return how many members count toward the minimum already, because they are placed or have succeeded."""
    return len(leaf.seats) + leaf.succeeded


def _size_of_largest_member(tree: Tree, sizes: Mapping[Requests, float]) -> float:
    members = (item for leaf in leaves(tree) for item in leaf.pending)
    return max((sizes[item.requests] for item in members), default=0.0)


def _relative_sizes(members: Sequence[Item]) -> dict[Requests, float]:
    """Give each distinct request a size: the sum of its amounts, each relative to the largest among the members."""
    distinct_requests = {item.requests for item in members}
    largest: dict[str, int] = {}
    for requests in distinct_requests:
        for resource, amount in requests:
            largest[resource] = max(amount, largest.get(resource, 1))

    sizes: dict[Requests, float] = {}
    for requests in distinct_requests:
        sizes[requests] = sum(amount / largest[resource] for resource, amount in requests)
    return sizes
