"""Declares the resources of resource.k8s.io that Berth watches, and reports which of them it cannot use.

A cluster may lack a resource, serve it only in an older version, or forbid Berth to list it. Berth still starts then,
and `caveats` puts the texts from here on the Pods that need devices.
"""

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

_VERSION: Final = "v1"
_EXTENDED_SINCE: Final = 36
"""The first minor version in which the feature gate DRAExtendedResource is on by default."""
_NO_DEVICES: Final = "Pods with resource claims are not bound"


def _declare_watch(
    struct: type[Resource],
    plural: str,
    *,
    namespaced: bool = False,
    has_status: bool = False,
    limitation: str = _NO_DEVICES,
    older_versions: tuple[str, ...] = ("v1beta2", "v1beta1"),
) -> Followed:
    """Declare one optional resource. `limitation` says what Berth cannot do if it may not list the resource."""
    api = Api(struct.kind, "resource.k8s.io", _VERSION, plural, namespaced=namespaced, has_status=has_status)
    # An `addon` is an API that the cluster may lack.
    return Followed(api, struct, Role.RELATED, addon=True, limitation=limitation, older_versions=older_versions)


_CLAIMS: Final = _declare_watch(ResourceClaim, "resourceclaims", namespaced=True, has_status=True)
_INVENTORY: Final = (
    # An older cluster serves DeviceClasses too, but by default they back no extended resources there.
    replace(_declare_watch(DeviceClass, "deviceclasses"), complete_since=_EXTENDED_SINCE),
    _declare_watch(ResourceSlice, "resourceslices"),
    _declare_watch(DeviceTaintRule, "devicetaintrules", has_status=True, older_versions=("v1beta2", "v1alpha3")),
)
_TEMPLATES: Final = _declare_watch(
    ResourceClaimTemplate,
    "resourceclaimtemplates",
    namespaced=True,
    limitation="simulations do not evaluate claims that would be created from templates",
)
_CLAIM_WRITE_RIGHTS: Final = (
    ("get", ""),
    ("create", ""),
    ("update", ""),
    ("patch", ""),
    ("delete", ""),
    ("update", "status"),
    ("patch", "status"),
    ("update", "binding"),
    ("patch", "binding"),
)
"""The (verb, subresource) rights on claims that allocation needs.

A claim can have raw JSON in an immutable field. A patch re-encodes that JSON, which the API server may refuse as a
change. Berth then reads the claim and writes it back whole, which needs `get` and `update`.
"""


def device_resources(*, allocates: bool) -> tuple[Followed, ...]:
    """Return the resources to watch, with the rights that allocation needs if it is on."""
    claims = _CLAIMS
    if allocates:
        claims = replace(_CLAIMS, writes=_CLAIM_WRITE_RIGHTS, write_limitation=_NO_DEVICES)
    return (*_INVENTORY, claims, _TEMPLATES)


def unlisted_resource(view: View) -> str:
    """Name the first resource that an allocation needs and that Berth cannot list, such as `resourceslices`, or ""."""
    for followed in (*_INVENTORY, _CLAIMS):
        if not view.is_forbidden(followed.kind):
            continue
        # The cause may be that the cluster serves only an old version, which Berth cannot decode.
        older = view.older_api(followed.kind)
        if older is not None and not followed.reads(older.version):
            return f"{followed.api.plural} of {older.version}"
        because_clause = view.why_unlisted(followed.kind)  # may be empty
        return followed.api.plural + because_clause
    return ""


def why_claims_unwritable(view: View) -> str:
    """Return why the cluster is too old for Berth to allocate claims, or ""."""
    older = view.older_api(ResourceClaim.kind)
    if older is None:
        return ""
    return f"the cluster serves resourceclaims as {older.version}, and allocation needs {_VERSION}"


def why_extended_unsupported(view: View) -> str:
    """Return why the cluster is too old to back extended resources with devices by default, or ""."""
    older = view.older_api(DeviceClass.kind)
    if older is None or older.minor >= _EXTENDED_SINCE:
        return ""
    return f"Kubernetes 1.{older.minor} backs no extended resource with devices unless DRAExtendedResource is on"
