"""The rows of ListRuntimes. `proto/berth/v1/inspection_service.proto` describes the fields."""

from collections.abc import Mapping, Sequence

import msgspec

from berth_server.objects.frozen import Frozen


class RuntimeBacklog(Frozen):
    """The Pending Runs of a pool. `oldest_wait` is in seconds."""

    waiting: int
    oldest_wait: float
    lacking_pods: int
    estimated: bool
    pod_capacity: Mapping[str, int]
    blocked: Mapping[str, int]
    pods_to_add: int = 0


class RuntimePodUse(Frozen):
    """The work on one Runtime Pod."""

    name: str
    available: bool
    state: str
    runs: int
    has_lasting_work: bool


class RuntimeShare(Frozen):
    """What one team has and awaits in a pool."""

    name: str
    placed: int
    used: Mapping[str, int]
    waiting: int
    oldest_wait: float
    blocked: int


class RuntimeSummary(Frozen):
    """One pool of Runtime Pods."""

    namespace: str
    name: str
    pods: int
    pod_states: Mapping[str, int]
    resources: Mapping[str, tuple[int, int]]
    """(capacity, used) by resource name."""
    backlog: RuntimeBacklog | None = None
    shares: Sequence[RuntimeShare] = ()
    share_count: int = 0
    pod_uses: Sequence[RuntimePodUse] = ()
    free: Mapping[str, int] = msgspec.field(default_factory=dict)
    """What a new task can get. Beside a draining or paused Pod, that is not the capacity minus the use."""
    available_pods: int = 0
    """Only for the gauges, as are `busy_pods` and `empty_pods`."""
    busy_pods: int = 0
    """The Pods in any state that have a Run or a workspace."""
    empty_pods: int = 0
    """The Pods whose slots are all free, so that a session could start there."""
