"""The Reserve and PreBind extension points, for plugins that choose volumes or devices for an item's claims.

Such a choice, for example "claim data gets volume pv-3", is an *assumption* until the watch shows it.

Reserve runs in the same atomic step as the reservation of capacity, and its assumptions end with that reservation.
PreBind then brings the cluster in line with the assumptions. Neither does I/O: PreBind returns its next step as a value
(`Send`, `Await` or `Fail`), and `placement.binding.pre_bind` carries the step out and calls it again.
"""

from collections.abc import Callable, Sequence
from typing import Protocol, runtime_checkable

from berth_server.framework.contracts import Filter, Prepared
from berth_server.objects.assumptions import Assumptions
from berth_server.objects.candidate import Candidate
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.writes import ObjectWrite, StatusPatch
from berth_server.state.refusals import DeviceName
from berth_server.state.view import Rows, View


class Send(Frozen):
    """Writes to send in order. PreBind is called again once the view shows their results, or shows a conflict.

    A later write to the same object gets the UID and version that the earlier one returned. A StatusPatch changes the
    item itself.
    """

    writes: Sequence[ObjectWrite | StatusPatch]


class Await(Frozen):
    """Another component has to act. PreBind is called again when one of `uids` changes, and every second."""

    message: str
    """What the item waits for, as a noun phrase: `PersistentVolumeClaim data to be provisioned`."""
    uids: Sequence[str] = ()
    """The UIDs of related objects."""
    devices: Sequence[DeviceName] = ()
    """The devices that are at fault if the wait times out."""
    timeout: float = 0.0
    """The plugin's own limit for this wait, in seconds. PreBind does not give up earlier."""


class Fail(Frozen):
    """The assumptions cannot come true. The reservation ends, and the item is retried after its backoff."""

    message: str
    is_refusal: bool = False
    """Whether the candidate or its devices are at fault, so that the next attempt should prefer others."""
    devices: Sequence[DeviceName] = ()
    """The devices at fault."""


PreBindStep = Send | Await | Fail | None
"""None means that the item may be bound."""


@runtime_checkable
class Reserve(Filter, Protocol):
    """A filter that also chooses what the item's claims get, and has those choices written before the bind.

    It must not be ROW_LOCAL, because one item's assumptions affect other candidates.
    """

    def reserve(self, prepared: Prepared, view: View, row: int) -> Assumptions:
        """Return the assumptions for a feasible row. Equal inputs must give equal results.

        If `view.assumed` has another item's assumption for a claim that this item shares, return that assumption too,
        so that it lasts as long as this reservation. Without any assumption, PreBind is skipped.
        """
        ...

    def pre_bind(self, item: Item, candidate: Candidate, assumed: Assumptions, view: View, wall: int) -> PreBindStep:
        """Compare this plugin's assumptions with the view, and return the next step. `wall` is in microseconds.

        The result must depend only on the arguments, because the call is repeated, and because another item that shares
        a claim may have sent the writes. No write is sent to an object until the view shows the previous one.
        """
        ...

    def roll_back(self, item: Item, assumed: Assumptions, view: View) -> Sequence[ObjectWrite]:
        """Return the writes that clean up after PreBind if the item was not bound. They are tried once."""
        ...


@runtime_checkable
class Releaser(Reserve, Protocol):
    """A Reserve plugin that can undo earlier writes which now keep an item from fitting.

    For example, a claim's devices were allocated on a Node on which the Pod no longer fits.
    """

    def may_release(self, item: Item) -> bool:
        """Whether `release` may have something to do for the item. If not, the caller need not run a cycle for it."""
        ...

    def release(self, prepared: Prepared, view: View, reached: Callable[[], Rows]) -> Sequence[ObjectWrite]:
        """Return writes to one claim, to try once, after an attempt found no place for the item or its group.

        `reached` computes the rows that pass the earlier filters.
        """
        ...
