"""What a write on an item starts from."""

from berth_server.api.ports import ObjectRef, Outgoing
from berth_server.objects.item import Item


def outgoing(item: Item) -> Outgoing:
    """Return the item's reference, version and conditions as last observed."""
    return Outgoing(ObjectRef(item.kind, item.namespace, item.name, item.uid), item.version, item.conditions)
