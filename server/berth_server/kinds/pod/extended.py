"""Finds the extended resources that a DeviceClass backs.

kube-scheduler allocates devices for such a resource on Nodes that do not advertise it. Berth does not, so it rejects
those Nodes and adds a caveat. The caveat does not stop a binding to a Node that advertises the resource.
"""

from collections.abc import Iterator
from typing import Final

from berth_server.kinds.pod.devices.objects import DeviceClass
from berth_server.kinds.pod.spec import DYNAMIC_RESOURCES
from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.item import Item
from berth_server.state.view import View

DEVICE_CLASSES: Final = Followed(
    Api(DeviceClass.kind, "resource.k8s.io", "v1", "deviceclasses", namespaced=False, has_status=False),
    DeviceClass,
    Role.RELATED,
    limitation="answers do not say whether devices back an extended resource",
)
_IMPLICIT: Final = "deviceclass.resource.kubernetes.io/"
"""Every class backs the resource whose name is this prefix and the name of the class."""


def extended_caveats(item: Item, view: View) -> Iterator[str]:
    """Yield a caveat if devices could provide a requested resource on a Node that does not advertise it."""
    names = [name for name, _ in item.requests if "/" in name and not _is_on_every_node(view, name)]
    if names and view.is_forbidden(DeviceClass.kind):
        yield f"{DYNAMIC_RESOURCES} (cannot list deviceclasses)"
    elif backed := sum(_is_backed(view, name) for name in names):
        yield f"{DYNAMIC_RESOURCES} ({backed} extended resource{'' if backed == 1 else 's'} of a DeviceClass)"


def _is_on_every_node(view: View, name: str) -> bool:
    index = view.columns.resources.get(name)
    return index is not None and bool(view.columns.capacity[index].all())


def _is_backed(view: View, name: str) -> bool:
    if name.startswith(_IMPLICIT):
        return view.related(DeviceClass.kind, "", name.removeprefix(_IMPLICIT)) is not None
    return bool(view.referring(DeviceClass.kind, name))
