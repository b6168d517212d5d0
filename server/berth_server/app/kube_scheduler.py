"""Notices a kube-scheduler that still runs while Berth schedules the Pods of `default-scheduler`.

Neither sees the other's reservations, so together they can overcommit a Node. The only sign of kube-scheduler is its
Lease. If Berth elects its leader with that same Lease, only one of the two schedules, and there is nothing to notice.
"""

from collections.abc import Awaitable, Callable
from typing import Final

from berth_server.api.ports import KubeError
from berth_server.config.file import Config
from berth_server.config.kinds import KUBE_SCHEDULER_NAME
from berth_server.config.settings import Settings
from berth_server.kube.election.election import LeaseRecord
from berth_server.objects.clock import Clock, sleep
from berth_server.observability.logging import Log

CHECK_SECONDS: Final = 15.0
"""The default duration of kube-scheduler's Lease. It renews the Lease every two seconds."""
RACE: Final = f"kube-scheduler is still running, and Berth also schedules the Pods of {KUBE_SCHEDULER_NAME}"


def rival_lease(settings: Settings, config: Config, own_namespace: str) -> tuple[str, str] | None:
    """Return the namespace and name of kube-scheduler's Lease, or None if kube-scheduler cannot compete with Berth."""
    takes_over = config.pods.mode == "schedule" and KUBE_SCHEDULER_NAME in config.pods.scheduler_names
    namespace, _, name = config.scheduler_lease.partition("/")
    is_shared = settings.leader_elect and (own_namespace, settings.lease_name) == (namespace, name)
    return (namespace, name) if takes_over and settings.role == "scheduler" and not is_shared else None


def preemption_warnings(settings: Settings, config: Config) -> list[str]:
    """Return a warning if the imported profiles preempt, and nobody has decided whether Berth may evict."""
    # An imported profile has scheduler names, and `preemption` if it has the plugin DefaultPreemption.
    preempting = (profile for profile in config.profiles if profile.scheduler_names and profile.preemption)
    is_undecided = config.pods.mode == "schedule" and config.preemption.enabled is None
    if settings.scheduler_config is None or not is_undecided or not any(preempting):
        return []
    return [f"{settings.scheduler_config} has DefaultPreemption, but Berth evicts only with preemption.enabled: true"]


def remedy_of(namespace: str, name: str) -> str:
    """Return how to end the race."""
    return f"Stop kube-scheduler, or share its Lease: --lease-name {name} --lease-namespace {namespace}."


async def watch_rival(
    read: Callable[[float], Awaitable[LeaseRecord | None]], lease: tuple[str, str], clock: Clock, log: Log
) -> None:
    """Log an error for every check that finds the Lease renewed. It runs until it is cancelled."""
    title = "/".join(lease)
    # The Lease's renewTime at the previous check: "" if there was no Lease, and None if that is unknown.
    last_renewed = None
    has_failed = False
    while True:
        try:
            record = await read(CHECK_SECONDS)  # the argument is the timeout
        except KubeError as error:
            if not has_failed:
                log.warning("cannot tell whether kube-scheduler still runs", lease=title, problem=str(error))
            last_renewed = None
            has_failed = True
        else:
            # Comparing two readings needs no clock that agrees with kube-scheduler's.
            if record is not None and record.holder and last_renewed not in (None, record.renewed):
                log.error(RACE, lease=title, holder=record.holder, fix=remedy_of(*lease))
            last_renewed = "" if record is None else record.renewed
            has_failed = False
        await sleep(clock, CHECK_SECONDS)
