"""The reasons for which DynamicResources rejects a Node."""

from enum import IntEnum
from typing import Final

from berth_server.objects.frozen import Frozen


class DeviceReason(IntEnum):
    """The filter's codes. `WORDS` has the meaning of each, and must list them in this order."""

    NOT_FOUND = 1
    DELETING = 2
    NOT_OWNED = 3
    FULL = 4
    NO_CLASS = 5
    INVALID = 6
    UNAVAILABLE = 7
    INSUFFICIENT = 8
    BAD_POOL = 9
    SEARCH_LIMIT = 10
    SELECTOR_LIMIT = 11
    UNDECODABLE = 12


WORDS: Final = {
    DeviceReason.NOT_FOUND: ("ResourceClaimNotFound", "resourceclaim not found", "its ResourceClaim created"),
    DeviceReason.DELETING: (
        "ResourceClaimDeleting",
        "resourceclaim is being deleted",
        "a new ResourceClaim in place of the one that is being deleted",
    ),
    DeviceReason.NOT_OWNED: (
        "ResourceClaimNotOwned",
        "resourceclaim was not created for pod (pod is not owner)",
        "a ResourceClaim of its own, which a recreated Pod gets",
    ),
    DeviceReason.FULL: ("ResourceClaimInUse", "resourceclaim in use", "fewer consumers of its ResourceClaim"),
    DeviceReason.NO_CLASS: (
        "DeviceClassNotFound",
        "device class does not exist",
        "the DeviceClass of its claim created",
    ),
    DeviceReason.INVALID: (
        "InvalidDeviceRequest",
        "invalid device request or selector",
        "a fix to the request or selector of its claim",
    ),
    DeviceReason.UNAVAILABLE: (
        "ResourceClaimUnavailable",
        "resourceclaim not available on the node",
        "a usable Node that reaches the devices that its claim already has",
    ),
    DeviceReason.INSUFFICIENT: (
        "InsufficientDevices",
        "cannot allocate all claims",
        "more matching devices free on a Node",
    ),
    DeviceReason.BAD_POOL: (
        "InvalidDevicePool",
        "invalid resource pools were encountered",
        "complete and valid ResourceSlices from the driver",
    ),
    DeviceReason.SEARCH_LIMIT: (
        "DeviceSearchLimit",
        "too many combinations of devices to search",
        "a claim with fewer alternatives or narrower selectors",
    ),
    DeviceReason.SELECTOR_LIMIT: (
        "DeviceSelectorLimit",
        "device selectors are too expensive to evaluate",
        "simpler selectors in its claim or DeviceClass",
    ),
    DeviceReason.UNDECODABLE: (
        "ResourceClaimUndecodable",
        "resourceclaim cannot be decoded",
        "a fix to the field of its ResourceClaim that Berth's log names",
    ),
}
"""For each reason: its name, its message (kube-scheduler's, where it has one), and its remedy.

A remedy is a noun phrase that says what the Pod would need in order to fit.
"""
REASONS: Final = tuple(name for name, _, _ in WORDS.values())
INVALID_REQUEST: Final = REASONS[DeviceReason.INVALID - 1]  # the codes count from 1
REMEDIES: Final = {name: remedy for name, _, remedy in WORDS.values()}


class DeviceRefusal(Frozen):
    """A reason that applies to every Node, with a message that names the claim, class or selector."""

    reason: DeviceReason
    message: str
    missing_kind: str = ""
    """The kind of the object that does not exist, if the reason does not say it."""
    error: str = ""
    """The mistake in a request or selector. It omits the claim's name, because Pods with equal claims share it."""

    @staticmethod
    def invalid(claim: str, error: str) -> "DeviceRefusal":
        """Return the refusal of a request or selector that has an error."""
        return DeviceRefusal(DeviceReason.INVALID, f"{claim}, {error}", error=error)
