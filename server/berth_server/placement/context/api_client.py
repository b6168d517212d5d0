"""The scheduler's access to the API server."""

from dataclasses import dataclass, field

from berth_server.api.ports import ObjectRef, Outgoing, Store, Writer
from berth_server.objects.clock import Clock
from berth_server.objects.item import Item
from berth_server.objects.writes import Write
from berth_server.placement.context.budget import WriteBudget


@dataclass(frozen=True, slots=True)
class ApiClient:
    """Reads through `store` and writes through `writer`. Status messages must wait for `budget`."""

    store: Store
    writer: Writer
    clock: Clock
    budget: WriteBudget = field(default_factory=WriteBudget)

    async def write(self, item: Item, what: Write) -> int:
        """Assign, unassign or terminate an item. See Writer.write."""
        return await self.writer.write(outgoing(item), what)


def outgoing(item: Item) -> Outgoing:
    """Return the item's reference, version and conditions as last observed."""
    ref = ObjectRef(item.kind, item.namespace, item.name, item.uid)
    return Outgoing(ref, item.version, item.conditions, item.generation)
