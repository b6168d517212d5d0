"""Helpers of `Ingest`: the progress of each resource's list and watch, and what follows if a list is not possible.

Here a *kind* is any resource that Berth watches, such as Pod or ResourceSlice. A kind is *absent* if Berth cannot know
its objects, for example because the cluster lacks the API, or Berth lacks the right to list it.
"""

from collections.abc import AsyncIterator
from dataclasses import replace

import msgspec

from berth_server.api.ports import Listing
from berth_server.framework.kind import Kind
from berth_server.objects.candidate import PoolKey
from berth_server.objects.decode import Undecodable
from berth_server.objects.followed import Absence, OlderApi
from berth_server.objects.foreign_podgroups import FOREIGN_KINDS
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.objects.related import FORBIDDEN, NOT_SERVED, OLDER_API, UNDECODABLE, Related
from berth_server.objects.resources import Identity, Resource
from berth_server.state.cluster import ClusterState

Named = tuple[str, str]
"""(namespace, name) of an object."""


class KindView(Mutable):
    """The progress of the list and watch of one kind."""

    version: int = 0
    """The resourceVersion up to which all changes have been applied."""
    listed: bool = False
    """Whether a list has been applied up to its last page."""
    unlisted: dict[Named, tuple[str, int]] = msgspec.field(default_factory=dict)
    """During a list: the known objects that no page has contained yet. It starts as a copy of `held`."""
    held: dict[Named, tuple[str, int]] = msgspec.field(default_factory=dict)
    """(namespace, name) -> (UID, newest observed version), for each known object. It is unrelated to holds."""
    undecodable_keys: set[Named] = msgspec.field(default_factory=set)
    """Objects whose newest version cannot be decoded. The state has a stand-in, their last good version, or nothing."""
    hiding_keys: set[Named] = msgspec.field(default_factory=set)
    """The undecodable objects that may use any capacity, such as a claim whose allocation is unreadable."""
    nameless: int = 0
    """The number of objects with unreadable metadata, counted from the start of the last list."""
    older: OlderApi | None = None
    """How the cluster serves the kind, if it is too old to serve it as Berth declares it."""
    listed_absent: Absence | None = None
    """Why the last list found the kind absent. None if it could be listed."""
    overdue: int = 0
    """How many lists or catch-ups are still running that the server has stopped waiting for."""
    pages: int = 0
    """The number of pages that the latest list has delivered."""
    most_pages: int = 0
    """The most pages that any list has delivered. It stops growing if each list fails at the same object."""
    absent_lists: int = 0
    """How many lists have found the resource absent."""
    confirmed_at: float | None = None
    """The monotonic time up to which `Freshness.refresh` has shown that the view has every change."""

    @property
    def absent(self) -> Absence | None:
        """Why the objects of this kind are not known, or None if they are."""
        return Absence.UNAVAILABLE if self.overdue else self.listed_absent

    def has_version_of(self, found: Resource | Undecodable) -> bool:
        """Whether the state already has this exact version, as is true for most objects in a relist."""
        if found.metadata is None:
            return False
        key = key_of(found.metadata)
        held = self.held.get(key)
        if held is None:
            return False
        return held == (found.metadata.uid, found.metadata.version) and key not in self.undecodable_keys

    def reset_versions(self) -> None:
        """Forget all versions but keep the objects, so that any list counts as newer than the view."""
        self.version = 0
        self.held = {key: (uid, 0) for key, (uid, _version) in self.held.items()}

    @property
    def undecodable(self) -> int:
        """The number of objects that currently cannot be decoded."""
        return len(self.undecodable_keys) + self.nameless


def key_of(metadata: Identity) -> Named:
    """Return the key of an object in a KindView."""
    return metadata.namespace, metadata.name


def mark_absence(
    state: ClusterState, item_kind: str, resource: str, absent: Absence | None, older: OlderApi | None = None
) -> None:
    """Record in the state whether `resource` is absent, or served by an older API, for the items of `item_kind`.

    Each fact is a *marker*: a related object that exists while the fact holds. For example, the marker FORBIDDEN for
    ResourceSlices tells the plugins that devices may exist although the state has none.
    """
    are_objects_unknown = absent is not None and absent.hides_objects
    _set_marker(state, _marker(item_kind, resource, FORBIDDEN, _why_unknown(absent)), applies=are_objects_unknown)

    _set_marker(state, _marker(item_kind, resource, OLDER_API, older), applies=older is not None)

    # FOREIGN_KINDS are the PodGroups of other projects, such as Volcano.
    is_project_missing = absent is Absence.NOT_SERVED and resource in FOREIGN_KINDS
    _set_marker(state, _marker(item_kind, resource, NOT_SERVED, None), applies=is_project_missing)


def _why_unknown(absent: Absence | None) -> object:
    """Return the value of the marker FORBIDDEN. That marker stands for any reason why existing objects are unknown."""
    if absent is Absence.UNAVAILABLE:
        return True  # the list fails or hangs
    if absent is Absence.UNDECODABLE:
        return UNDECODABLE
    return None  # Berth lacks the right to list


def _marker(item_kind: str, resource: str, fact: str, value: object) -> Related:
    pool = PoolKey(item_kind, namespace="", name="")
    return Related(pool, kind=fact, namespace="", name=resource, uid="", version=0, value=value)


def _set_marker(state: ClusterState, marker: Related, *, applies: bool) -> None:
    if applies:
        state.put_related(marker)
    else:
        state.remove_related(marker.key)


async def assigned_first(pages: AsyncIterator[Listing], kind: Kind) -> AsyncIterator[Listing]:
    """Reorder a list so that pending items come last.

    If an API is installed after the server has started, its first list is applied while the driver is running. Assigned
    items must come first, so that no item is placed before all used capacity is known.
    """
    pages_of_pending: list[Listing] = []
    async for page in pages:
        if page.first:
            pages_of_pending.clear()  # the list has started again

        pending: list[Resource] = []
        others: list[Resource] = []
        for resource in page.resources:
            if _is_pending_item(resource, kind):
                pending.append(resource)
            else:
                others.append(resource)

        # Each page becomes two. Only the earlier half may begin the list, and only the later half may end it.
        pages_of_pending.append(replace(page, resources=pending, undecodable=(), first=False))
        yield replace(page, resources=others, last=False)

    for page in pages_of_pending:
        yield page


def _is_pending_item(resource: Resource, kind: Kind) -> bool:
    item = kind.decoding.translate(resource, monotonic=0.0, before=None)
    return isinstance(item, Item) and not item.holds_capacity
