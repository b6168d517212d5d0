"""The resources of resource.k8s.io that Berth watches. A cluster may lack each of them, or forbid Berth to list it."""

from dataclasses import replace
from typing import Final

from berth_server.kinds.pod.devices.stored import (
    DeviceClass,
    DeviceTaintRule,
    ResourceClaim,
    ResourceClaimTemplate,
    ResourceSlice,
)
from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.resources import Resource
from berth_server.state.view import View

_NO_DEVICES: Final = "Pods with resource claims are not bound"


def _followed(
    struct: type[Resource],
    plural: str,
    *,
    namespaced: bool = False,
    status: bool = False,
    limitation: str = _NO_DEVICES,
) -> Followed:
    api = Api(struct.kind, "resource.k8s.io", "v1", plural, namespaced=namespaced, has_status=status)
    return Followed(api, struct, Role.RELATED, addon=True, limitation=limitation)


_CLAIMS: Final = _followed(ResourceClaim, "resourceclaims", namespaced=True, status=True)
_INVENTORY: Final = (
    _followed(DeviceClass, "deviceclasses"),
    _followed(ResourceSlice, "resourceslices"),
    _followed(DeviceTaintRule, "devicetaintrules", status=True),
)
_TEMPLATES: Final = _followed(
    ResourceClaimTemplate,
    "resourceclaimtemplates",
    namespaced=True,
    limitation="simulations do not evaluate claims that would be created from templates",
)
_WRITES: Final = (
    *((verb, "") for verb in ("get", "create", "update", "patch", "delete")),
    *((verb, part) for part in ("status", "binding") for verb in ("update", "patch")),
)
"""See ExactPatch for why a patch also needs `get` and `update`."""


def device_resources(*, allocates: bool) -> tuple[Followed, ...]:
    """Return the resources to watch, with the rights that allocation needs if it is on."""
    claims = replace(_CLAIMS, writes=_WRITES, write_limitation=_NO_DEVICES) if allocates else _CLAIMS
    return *_INVENTORY, claims, _TEMPLATES


def unlisted(view: View) -> str:
    """Return the first resource that an allocation needs and that Berth may not list, or ""."""
    return next((each.api.plural for each in (*_INVENTORY, _CLAIMS) if view.is_forbidden(each.kind)), "")
