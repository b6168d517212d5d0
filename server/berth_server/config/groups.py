"""`groups` in the configuration file: the API versions of PodGroups and CompositePodGroups that Berth watches."""

from dataclasses import dataclass
from typing import Final

OFF: Final = "off"
NEWEST: Final = "v1beta1"
VERSIONS: Final = {"podGroup": (OFF, NEWEST, "v1alpha3", "v1alpha2"), "compositePodGroup": (OFF, NEWEST, "v1alpha3")}
"""The allowed values of each key. v1alpha2 is the version of Kubernetes 1.36, which has no CompositePodGroup."""


PARTIAL_TIMEOUT: Final = 300.0


@dataclass(frozen=True, slots=True)
class GroupsConfig:
    """The API version of each kind of group, or `off`.

    A version of None selects the default: v1beta1 for a cluster from files, and off for a real cluster.
    """

    pod_group: str | None = None
    composite_pod_group: str | None = None
    partial_timeout: float = PARTIAL_TIMEOUT
    """The seconds for which a group may have some members bound, but fewer than its minimum; 0 means no limit."""
