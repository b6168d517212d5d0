"""`kinds` in the configuration file: whether Berth watches Pods and Runs, and whether it schedules them."""

from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta

from berth_server.objects.frozen import Frozen

Mode = Literal["off", "read", "schedule"]
RunMode = Literal["auto", "schedule", "off"]
DEFAULT_SCHEDULER_NAME: Final = "berth"
KUBE_SCHEDULER_NAME: Final = "default-scheduler"
KUBE_SCHEDULER_LEASE: Final = "kube-system/kube-scheduler"
SchedulerName = Annotated[str, Meta(min_length=1, max_length=63, description="a name of 1 to 63 characters")]
_SchedulerNames = Annotated[
    tuple[SchedulerName, ...],
    Meta(min_length=1, max_length=16, description="a list of 1 to 16 names of 1 to 63 characters"),
]
_Namespaces = Annotated[
    tuple[Annotated[str, Meta(pattern=r"^[a-z0-9-]{1,63}$", description="the name of a namespace")], ...],
    Meta(description="a list of namespaces"),
]


class RoutingConfig(Frozen):
    """`kinds.pod.routing` in the configuration file."""

    enabled: bool = False
    """Whether new Pods that name no scheduler get the first of `schedulerNames`."""
    namespaces: _Namespaces = ()
    """The namespaces whose Pods are routed; all if empty."""
    exempt_namespaces: _Namespaces = ()
    """The namespaces that stay with kube-scheduler. `kube-system` and system-critical Pods always do."""


class PodsConfig(Frozen):
    """`kinds.pod` in the configuration file."""

    mode: Mode | None = None
    """`read` only answers questions. The default is `schedule` for a cluster from files, and `off` for a real one."""
    scheduler_names: _SchedulerNames = (DEFAULT_SCHEDULER_NAME,)
    """In mode `schedule`, Berth schedules the Pods that have one of these schedulerNames."""
    runtime_pods: bool = False
    """Whether Berth also schedules Runtime Pods, which are the Pods with the label `runtime`."""
    extended_schedulers: _SchedulerNames = ()
    """Other schedulers that have extenders or custom plugins. Answers about their Pods get a caveat.

    They must be listed here because Berth cannot detect such extensions through the API.
    """
    allocate_devices: bool = False
    """Whether Berth allocates devices on a real cluster. Two schedulers that allocate from one pool can collide."""
    routing: RoutingConfig = msgspec.field(default_factory=RoutingConfig)
    """Which Pods an admission policy gives to Berth. This only describes the policy; the chart creates it."""
