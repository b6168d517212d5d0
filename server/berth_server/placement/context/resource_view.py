"""What `Ingest` knows of each watched resource: which objects exist, and how far its list and watch have got."""

import msgspec

from berth_server.objects.decode import Undecodable
from berth_server.objects.followed import Absence, OlderApi
from berth_server.objects.frozen import Mutable
from berth_server.objects.resources import Identity, Resource

Named = tuple[str, str]
"""(namespace, name) of an object."""


class ResourceView(Mutable):
    """The progress of the list and watch of one resource."""

    # What has been applied.
    version: int = 0
    """The resourceVersion up to which all changes have been applied."""
    known: dict[Named, tuple[str, int]] = msgspec.field(default_factory=dict)
    """(namespace, name) -> (UID, newest observed version), for each object that exists."""
    confirmed_at: float | None = None
    """The monotonic time up to which `Freshness.refresh` has shown that the view has every change."""

    # The progress of lists.
    listed: bool = False
    """Whether a list has been applied up to its last page."""
    unlisted: dict[Named, tuple[str, int]] = msgspec.field(default_factory=dict)
    """During a list: the known objects that no page has contained yet. It starts as a copy of `known`."""
    pages: int = 0
    """The number of pages that the latest list has delivered."""
    most_pages: int = 0
    """The most pages that any list has delivered. It stops growing if each list fails at the same object."""

    # Objects that cannot be decoded.
    undecodable_keys: set[Named] = msgspec.field(default_factory=set)
    """Objects whose newest version cannot be decoded. The state has a substitute, an older version, or nothing."""
    hiding_keys: set[Named] = msgspec.field(default_factory=set)
    """The undecodable objects that may use any capacity, such as a claim whose allocation is unreadable."""
    nameless: int = 0
    """The number of objects with unreadable metadata, counted from the start of the last list."""

    # Whether, and how, the resource can be listed.
    listed_absent: Absence | None = None
    """Why the last list found the resource absent. None if it could be listed."""
    absent_lists: int = 0
    """How many lists have found the resource absent."""
    overdue: int = 0
    """How many lists or catch-ups are still running that the server has stopped waiting for."""
    older: OlderApi | None = None
    """How the cluster serves the resource, if it is too old to serve it as Berth declares it."""

    @property
    def absent(self) -> Absence | None:
        """Why the objects of this resource are not known, or None if they are."""
        return Absence.UNAVAILABLE if self.overdue else self.listed_absent

    def has_version_of(self, found: Resource | Undecodable) -> bool:
        """Whether the state already has this exact version, as is true for most objects in a relist."""
        if found.metadata is None:
            return False
        key = key_of(found.metadata)
        known_version = self.known.get(key)
        if known_version is None:
            return False
        return known_version == (found.metadata.uid, found.metadata.version) and key not in self.undecodable_keys

    def reset_versions(self) -> None:
        """Forget all versions but keep the objects, so that any list counts as newer than the view."""
        self.version = 0
        self.known = {key: (uid, 0) for key, (uid, _version) in self.known.items()}

    @property
    def undecodable(self) -> int:
        """The number of objects that currently cannot be decoded."""
        return len(self.undecodable_keys) + self.nameless


def key_of(metadata: Identity) -> Named:
    """Return the key of an object in a ResourceView."""
    return metadata.namespace, metadata.name
