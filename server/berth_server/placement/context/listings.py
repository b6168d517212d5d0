"""What Ingest knows about the list and watch of one resource, and the order in which it applies a list."""

from collections.abc import AsyncIterator
from dataclasses import dataclass, field, replace

from berth_server.api.ports import Listing
from berth_server.framework.kind import Kind
from berth_server.objects.decode import Undecodable
from berth_server.objects.followed import Absence
from berth_server.objects.item import Item
from berth_server.objects.resources import Identity, Resource

Named = tuple[str, str]
"""(namespace, name) of an object."""


@dataclass(slots=True)
class KindView:
    """How far the view of one kind is.

    `unlisted`: what was held and no page of a listing has named so far. `held`: (namespace, name) -> (uid, version) of
    the newest that was seen of what is there. `odd`: those of them that
    can't be decoded at that version; the state has their last good one, or nothing. `nameless`: how many were seen, in
    the last list and since, of which not even the identity can be read. `absent`: why the kind counts as empty.
    """

    version: int = 0
    listed: bool = False
    unlisted: dict[Named, tuple[str, int]] = field(default_factory=dict)
    held: dict[Named, tuple[str, int]] = field(default_factory=dict)
    odd: set[Named] = field(default_factory=set)
    nameless: int = 0
    absent: Absence | None = None

    def shows(self, found: Resource | Undecodable) -> bool:
        """Whether the state has this very version: most of what is listed again."""
        if found.metadata is None:
            return False
        key = key_of(found.metadata)
        return self.held.get(key) == (found.metadata.uid, found.metadata.version) and key not in self.odd

    @property
    def undecodable(self) -> int:
        """How many objects can't be decoded now."""
        return len(self.odd) + self.nameless


def key_of(metadata: Identity) -> Named:
    """Return the key of an object in a KindView."""
    return metadata.namespace, metadata.name


async def assigned_first(pages: AsyncIterator[Listing], kind: Kind) -> AsyncIterator[Listing]:
    """Reorder a listing so that pending items come after all others.

    An API that appears is listed while the driver runs. No item may be placed before all used capacity is known.
    """
    pending: list[Listing] = []
    async for page in pages:
        if page.first:
            pending.clear()
        parts: dict[bool, list[Resource]] = {False: [], True: []}
        for resource in page.resources:
            item = kind.translate(resource, monotonic=0.0, before=None)
            parts[isinstance(item, Item) and not item.holds_capacity].append(resource)
        pending.append(replace(page, resources=parts[True], undecodable=(), first=False))
        yield replace(page, resources=parts[False], last=False)
    for page in pending:
        yield page
