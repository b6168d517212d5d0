"""The reasons for which DynamicResources rejects a Node."""

from enum import IntEnum
from typing import Final, NamedTuple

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


class DeviceReasonWords(NamedTuple):
    """What users read about one reason."""

    name: str
    message: str
    """kube-scheduler's message, where it has one."""
    remedy: str
    """A noun phrase that says what the Pod would need in order to fit."""


WORDS: Final = {
    DeviceReason.NOT_FOUND: DeviceReasonWords(
        name="ResourceClaimNotFound",
        message="resourceclaim not found",
        remedy="its ResourceClaim created",
    ),
    DeviceReason.DELETING: DeviceReasonWords(
        name="ResourceClaimDeleting",
        message="resourceclaim is being deleted",
        remedy="a new ResourceClaim in place of the one that is being deleted",
    ),
    DeviceReason.NOT_OWNED: DeviceReasonWords(
        name="ResourceClaimNotOwned",
        message="resourceclaim was not created for pod (pod is not owner)",
        remedy="a ResourceClaim of its own, which a recreated Pod gets",
    ),
    DeviceReason.FULL: DeviceReasonWords(
        name="ResourceClaimInUse",
        message="resourceclaim in use",
        remedy="fewer consumers of its ResourceClaim",
    ),
    DeviceReason.NO_CLASS: DeviceReasonWords(
        name="DeviceClassNotFound",
        message="device class does not exist",
        remedy="the DeviceClass of its claim created",
    ),
    DeviceReason.INVALID: DeviceReasonWords(
        name="InvalidDeviceRequest",
        message="invalid device request or selector",
        remedy="a fix to the request or selector of its claim",
    ),
    DeviceReason.UNAVAILABLE: DeviceReasonWords(
        name="ResourceClaimUnavailable",
        message="resourceclaim not available on the node",
        remedy="a usable Node that reaches the devices that its claim already has",
    ),
    DeviceReason.INSUFFICIENT: DeviceReasonWords(
        name="InsufficientDevices",
        message="cannot allocate all claims",
        remedy="more matching devices free on a Node",
    ),
    DeviceReason.BAD_POOL: DeviceReasonWords(
        name="InvalidDevicePool",
        message="invalid resource pools were encountered",
        remedy="complete and valid ResourceSlices from the driver",
    ),
    DeviceReason.SEARCH_LIMIT: DeviceReasonWords(
        name="DeviceSearchLimit",
        message="too many combinations of devices to search",
        remedy="a claim with fewer alternatives or narrower selectors",
    ),
    DeviceReason.SELECTOR_LIMIT: DeviceReasonWords(
        name="DeviceSelectorLimit",
        message="device selectors are too expensive to evaluate",
        remedy="simpler selectors in its claim or DeviceClass",
    ),
    DeviceReason.UNDECODABLE: DeviceReasonWords(
        name="ResourceClaimUndecodable",
        message="resourceclaim cannot be decoded",
        remedy="a fix to the field of its ResourceClaim that Berth's log names",
    ),
}
REASONS: Final = tuple(words.name for words in WORDS.values())
INVALID_REQUEST: Final = WORDS[DeviceReason.INVALID].name
REMEDIES: Final = {words.name: words.remedy for words in WORDS.values()}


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
