"""Tells the rest of the scheduler about each change of the state.

For example, the queue subscribes so that it learns of a new Pod, and of a Node that may now fit a waiting Pod. The
state collects an event for each change that is made to it. `UpdatePublisher.publish` takes those events, and passes
them to all subscribers in an `Update`.
"""

from collections.abc import Callable

from msgspec import Struct

from berth_server.objects.item import Item
from berth_server.objects.related import RelatedKey
from berth_server.state.cluster import ClusterState
from berth_server.state.events import StateEvent


class Update(Struct, frozen=True):
    """The changes that one list entry or watch event caused."""

    before: Item | None
    """The item before the change, or None if it is new or no item changed."""
    after: Item | None
    """The item after the change, or None if it was deleted or no item changed."""
    events: tuple[StateEvent, ...]
    group: str = ""
    """The UID of a group that was added, updated or deleted."""
    by_controller: bool = False
    """Whether what has changed is not `group` itself, but one of its Jobs or other controllers."""
    related: RelatedKey | None = None
    """The related object that was added, updated or deleted."""


Subscriber = Callable[[Update], None]


class UpdatePublisher:
    """Calls the subscribers synchronously, in the order in which they have subscribed."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._subscribers: list[Subscriber] = []
        self._is_publishing = False

    def subscribe(self, subscriber: Subscriber) -> None:
        """Call `subscriber` with every later update."""
        self._subscribers.append(subscriber)

    def publish(
        self,
        before: Item | None = None,
        after: Item | None = None,
        *,
        group: str = "",
        by_controller: bool = False,
        related: RelatedKey | None = None,
    ) -> None:
        """Publish the state's new events. The arguments say which object has changed, as the fields of `Update` do."""
        events = self._state.take_events()
        if not (before or after or events or group):
            return  # as after nearly every heartbeat

        update = Update(before, after, tuple(events), group, by_controller, related)
        self._is_publishing = True
        try:
            while True:
                for subscriber in self._subscribers:
                    subscriber(update)
                # A subscriber may have changed the state in turn, for example by ending a reservation.
                caused_events = self._state.take_events()
                if not caused_events:
                    break
                update = Update(before=None, after=None, events=tuple(caused_events))
        finally:
            self._is_publishing = False

    def flush_events(self) -> None:
        """Publish the state's new events. If a subscriber calls this, the running `publish` passes them on instead."""
        if self._state.has_events and not self._is_publishing:
            self.publish()
