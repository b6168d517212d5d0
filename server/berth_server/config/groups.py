"""`groups` in the configuration file: the API versions of PodGroups and CompositePodGroups that Berth watches."""

from typing import Annotated, Final, Literal, get_args

from berth_server.config.values import duration
from berth_server.objects.frozen import Frozen

OFF: Final = "off"
NEWEST: Final = "v1beta1"
PodGroupVersion = Literal["off", "v1beta1", "v1alpha3", "v1alpha2"]
"""v1alpha2 is the version of Kubernetes 1.36, which has no CompositePodGroup."""
CompositeVersion = Literal["off", "v1beta1", "v1alpha3"]
VERSIONS: Final = {"podGroup": get_args(PodGroupVersion), "compositePodGroup": get_args(CompositeVersion)}
PARTIAL_TIMEOUT: Final = 300.0


class GroupsConfig(Frozen):
    """Durations are in seconds."""

    pod_group: PodGroupVersion | None = None
    """The API version of PodGroups. The default is `v1beta1` for a cluster from files, and `off` for a real one."""
    composite_pod_group: CompositeVersion | None = None
    """The same for CompositePodGroups."""
    partial_timeout: Annotated[float, duration(zero="no timeout")] = PARTIAL_TIMEOUT
    """How long a group may have some members bound, but fewer than its minimum."""
    accept_split: bool = False
    """Whether to place Pods that declare a gang which Berth cannot honour, although that may split the gang."""
