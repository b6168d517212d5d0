"""Notices a kube-scheduler that still runs while Berth schedules the Pods of `default-scheduler`.

Neither sees the other's reservations, so together they can overcommit a Node. The only sign of kube-scheduler is its
Lease. If Berth elects its leader with that same Lease, only one of the two schedules, and there is nothing to notice.
"""

from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from berth_server.api.ports import KubeError
from berth_server.config.file import KUBE_SCHEDULER_NAME, Config
from berth_server.config.settings import Settings
from berth_server.kube.election.election import LeaseRecord
from berth_server.objects.clock import Clock, sleep
from berth_server.observability.logging import Log

CHECK_SECONDS: Final = 15.0
"""The pause between two checks. It is the default duration of kube-scheduler's Lease, which is renewed every 2 s."""
RACE: Final = f"kube-scheduler is still running, and Berth also schedules the Pods of {KUBE_SCHEDULER_NAME}"
"""The message with which the log and `doctor` report that the two schedulers compete."""
_NEVER_RENEWED: Final = ""
"""Stands for the renewTime of a Lease that does not exist."""

ReadLease = Callable[[float], Awaitable[LeaseRecord | None]]
"""Takes a timeout in seconds. Returns the Lease, or None if it does not exist."""


class KubeSchedulerLease(NamedTuple):
    """Names the Lease of a kube-scheduler that would compete with Berth."""

    namespace: str
    name: str

    @property
    def title(self) -> str:
        """The name for messages."""
        return f"{self.namespace}/{self.name}"

    @property
    def remedy(self) -> str:
        """How to end the race."""
        return f"Stop kube-scheduler, or share its Lease: --lease-name {self.name} --lease-namespace {self.namespace}."


def find_kube_scheduler_lease(settings: Settings, config: Config, own_namespace: str) -> KubeSchedulerLease | None:
    """Return kube-scheduler's Lease, or None if kube-scheduler cannot compete with Berth."""
    schedules_pods = settings.role == "scheduler" and config.pods.mode == "schedule"
    if not schedules_pods or KUBE_SCHEDULER_NAME not in config.pods.scheduler_names:
        return None

    namespace, _, name = config.scheduler_lease.partition("/")
    is_own_lease = namespace == own_namespace and name == settings.lease_name
    if settings.leader_elect and is_own_lease:
        return None
    return KubeSchedulerLease(namespace, name)


def preemption_warnings(settings: Settings, config: Config) -> list[str]:
    """Return a warning if kube-scheduler's imported profiles preempt, and nobody has said whether Berth may evict."""
    is_undecided = config.pods.mode == "schedule" and config.preemption.enabled is None
    if settings.scheduler_config is None or not is_undecided:
        return []

    imported_profiles = [profile for profile in config.profiles if profile.scheduler_names]
    if not any(profile.preemption for profile in imported_profiles):  # none has the plugin DefaultPreemption
        return []
    return [f"{settings.scheduler_config} has DefaultPreemption, but Berth evicts only with preemption.enabled: true"]


async def watch_kube_scheduler(read_lease: ReadLease, lease: KubeSchedulerLease, clock: Clock, log: Log) -> None:
    """Log an error for every check that finds the Lease renewed. It runs until it is cancelled.

    Each check compares the Lease's renewTime with the previous one, so it needs no clock that agrees with
    kube-scheduler's.
    """
    previous_renew_time: str | None = None  # None while it is unknown
    is_failing = False
    while True:
        try:
            record = await read_lease(CHECK_SECONDS)
        except KubeError as error:
            if not is_failing:
                log.warning("cannot tell whether kube-scheduler still runs", lease=lease.title, problem=str(error))
            previous_renew_time = None
            is_failing = True
        else:
            if record is not None and _was_renewed(record, previous_renew_time):
                log.error(RACE, lease=lease.title, holder=record.holder, fix=lease.remedy)
            previous_renew_time = _NEVER_RENEWED if record is None else record.renewed
            is_failing = False
        await sleep(clock, CHECK_SECONDS)


def _was_renewed(record: LeaseRecord, previous_renew_time: str | None) -> bool:
    if not record.holder or previous_renew_time is None:
        return False
    return record.renewed != previous_renew_time
