"""Compares the status that a pending item should show with the one that it has.

A change that other components act on is urgent, such as a new reason, which autoscalers read. `is_urgent` lists these
changes. Any other message is written only if more than its numbers has changed. For example, "0/3 nodes: 3
InsufficientCPU" is not replaced by "0/4 nodes: 4 InsufficientCPU".

A *rejection* is a status which says that the filters found no place.
"""

from typing import Final

from berth_server.groups.model.assembly import IncompleteReason
from berth_server.kinds.pod.devices.reasons import WORDS, DeviceReason
from berth_server.kinds.pod.writes import shows_reason, shows_rejection
from berth_server.objects.candidate import POD
from berth_server.objects.conditions import without_counts
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.stored_texts import NO_CALLER, note_in, says_no_caller, without_note
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.trees import Trees

WAITING_FOR_CLAIMS: Final = "WaitingForClaims"
"""The reason of a reserved item whose bind waits for its claims."""
_, _CLAIM_NOT_FOUND, _ = WORDS[DeviceReason.NOT_FOUND]
"""The words with which a message says that a ResourceClaim was not found."""
_REASONS_OF_INCOMPLETE_TREE: Final = frozenset(
    reason.value
    for reason in (IncompleteReason.GROUP_NOT_FOUND, IncompleteReason.WAITING_FOR_MEMBERS, IncompleteReason.GATED)
)


class WantedStatus(Frozen):
    """Why an item waits."""

    message: str
    reason: str = ""
    """Empty if the filters rejected the item, so that more capacity may help."""
    decision_id: str = ""
    tree_awaits_termination: bool = False
    """For a group member: whether items are terminating on a candidate to which a member of its tree is nominated."""
    owes_nomination: bool = False
    """Whether Berth has changed the nomination in its table of kept places, and has yet to write that to the status.

    This is a flag, because the view cannot show whether the status has the change.
    """

    @property
    def waits_for_group(self) -> bool:
        """Whether the item waits only because its tree is incomplete."""
        return self.reason in _REASONS_OF_INCOMPLETE_TREE

    @property
    def rules_out_nomination(self) -> bool:
        """Whether the item waits for something other than capacity or its group, so that a nomination is useless."""
        return bool(self.reason) and not self.waits_for_group


def reason_to_show(item: Item, wanted: WantedStatus) -> str:
    """Return the reason for the item's status. An empty one means Unschedulable.

    As under kube-scheduler, that reason stays while a Pod waits for its claims. Without it, Cluster Autoscaler up to
    1.35 takes the Node that it has added for the Pod as unneeded.
    """
    keeps_rejection = wanted.reason == WAITING_FOR_CLAIMS and shows_rejection(item)
    return "" if keeps_rejection else wanted.reason


class StatusComparer:
    """Says what text a wanted status has, and whether it is worth a write."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._trees = Trees(reader)

    def needs_write(self, item: Item, wanted: WantedStatus) -> bool:
        """Whether the wanted status differs enough from the item's status to be written."""
        has_new_words = not same_reasons(item.message, self.full_message(item, wanted))
        return has_new_words or self.is_urgent(item, wanted)

    def is_urgent(self, item: Item, wanted: WantedStatus) -> bool:
        """Whether the change matters to other components, so that it must not wait as a mere change of text does."""
        is_first_message = bool(wanted.message) and not item.message
        if is_first_message:
            return True

        has_new_reason_or_generation = not shows_reason(item, reason_to_show(item, wanted))
        if has_new_reason_or_generation:
            return True

        ends_nomination = bool(item.nominated) and wanted.rules_out_nomination
        if wanted.owes_nomination or ends_nomination:
            return True

        # A claim from a template follows its Pod within moments. "Not found" must not then stay for a minute.
        if _CLAIM_NOT_FOUND in item.message and _CLAIM_NOT_FOUND not in wanted.message:
            return True

        # The ending NO_CALLER tells a new leader that no caller waits in line for the item.
        shows_no_caller = says_no_caller(item.message)
        will_show_no_caller = says_no_caller(self.full_message(item, wanted))
        return shows_no_caller != will_show_no_caller

    def reports_other_availability(self, item: Item, wanted: WantedStatus) -> bool:
        """Whether a reason such as RuntimePodNotReady has come or gone, for a kind that shows this at once."""
        messages = self._reader.kind(item).messages
        if not messages.follows_availability:
            return False
        reasons = (messages.none, *messages.unavailable)
        return any((reason in item.message) != (reason in wanted.message) for reason in reasons)

    def full_message(self, item: Item, wanted: WantedStatus) -> str:
        """Return the message for the item's status. A rejection may get an ending, which a new leader reads."""
        if not _will_show_rejection(item, wanted):
            return wanted.message
        if self.lacks_caller(item):
            return without_note(wanted.message) + NO_CALLER
        has_own_turn = item.uid in self._reader.waiters  # a caller waits in line for this very item, not for its tree
        if has_own_turn:
            return _keeping_victim_note(wanted.message, shown=item.message)
        return wanted.message

    def lacks_caller(self, item: Item) -> bool:
        """Whether the label `berth.dev/placed-by` leaves the item to a caller, and none has a turn in line for it."""
        if not self._trees.is_labelled(item):
            return False
        root = self._trees.root_of_member(item) if item.group else None
        entry_uid = item.uid if root is None else root.uid
        return entry_uid not in self._reader.waiters


def _keeping_victim_note(message: str, shown: str) -> str:
    """Return `message`, with the note of the `shown` message if it has none of its own.

    The note ends a message, and says how high a priority was evicted for a caller's item. See `VictimNote`.
    """
    victim_note = note_in(message) or note_in(shown)
    if victim_note is None:
        return message
    return without_note(message) + str(victim_note)


def _will_show_rejection(item: Item, wanted: WantedStatus) -> bool:
    """Whether the wanted status is a rejection. For a Pod that needs an empty reason. For a Run, any message is one."""
    if not wanted.message:
        return False
    return item.kind != POD or not wanted.reason


def same_reasons(written: str, message: str) -> bool:
    """Whether two messages are equal apart from their numbers."""
    return without_counts(written) == without_counts(message)
