"""Runs the filters for a planned placement on a trial, as if some items were gone.

Removing an item frees its requests at once, but not its devices and volumes: controllers release those a while after
the item has ended. A check can either take them as they are now, or assume the release. The argument `departed` says
which. None assumes no release, and a set has the UIDs of the ended items whose devices and volumes count as released.
"""

from collections.abc import Iterable, Sequence

from berth_server.framework.contracts import PluginError
from berth_server.framework.eligibility import Ineligible
from berth_server.framework.recheck import recheck
from berth_server.groups.algorithm.context import Pause, chunks
from berth_server.groups.model.outcome import Placed
from berth_server.kinds.pod.preemption import released_soon
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.state.trial import Trial
from berth_server.state.view_sources import Departed


def departed_for(reader: Reader, members: Iterable[Item]) -> Departed:
    """Return the UIDs of the ended items whose devices and volumes a plan for these members may treat as released.

    Even an empty set assumes that unused volumes get detached. Return None, which assumes no release, if the members
    need neither devices nor volumes.
    """
    member_by_template = {item.template: item for item in members}
    released = [released_soon(item, reader.state) for item in member_by_template.values()]
    uid_sets = [uids for uids in released if uids is not None]
    if not uid_sets:
        return None
    return frozenset[str]().union(*uid_sets)


async def misfit(
    reader: Reader,
    profile: str,
    placed: Sequence[Placed],
    gone: Iterable[str],
    pause: Pause,
    departed: Departed = None,
) -> str:
    """Describe the first member that a filter rejects once the items with the UIDs `gone` are gone, or return "".

    With `departed`, the devices and attachments of items that have ended count as released.
    """
    trial = Trial(reader.state, departed=departed)
    for chunk in chunks(list(gone)):
        await pause()
        for uid in chunk:
            trial.remove(uid)
    for member in placed:
        await pause()
        try:
            rejection = _try_to_place(reader, profile, member, trial)
        except PluginError as error:
            return str(error)
        if rejection:
            return rejection
    return ""


def _try_to_place(reader: Reader, profile: str, member: Placed, trial: Trial) -> str:
    """Place a member in the trial and return "", or return why the filters reject it."""
    cycle = reader.new_cycle(member.item, profile, trial)
    rejection = recheck(reader.kind(member.item), cycle, member.candidate)
    if isinstance(rejection, Ineligible):
        return f"{member.item.title} has constraints that are {rejection.detail}"
    if rejection is not None:
        return f"{member.item.title} no longer fits where it was to go"
    row = cycle.view.columns.row_of_uid[member.candidate]
    trial.place(member.item, member.candidate, cycle.reserve(row))
    return ""
