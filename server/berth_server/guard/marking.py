"""Marks a Pod whose removal was requested, so that it becomes empty, and decides how long its work is awaited."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import Final

from berth_server.api.ports import ConflictError
from berth_server.guard.cluster import GuardClient
from berth_server.guard.mark import GuardedPod, Mark, is_running, is_runtime_pod, mark_of
from berth_server.guard.shared_read import start_shared
from berth_server.guard.view import GuardView
from berth_server.objects.clock import SECOND, Clock
from berth_server.objects.frozen import Frozen

_EVICTION_SECONDS: Final = 600
"""Somebody waits for an eviction. EKS fails the upgrade of a node group after 15 minutes."""
_DELETION_SECONDS: Final = 3600
"""Nobody waits for a released Pod, but it keeps its quota, and each rollout may add more of them."""
_UNMARKED_WAIT: Final = 120 * SECOND
"""A Pod without a mark goes on getting Runs, and its ReplicaSet goes on asking. So this only bridges an outage."""
_EVICTION_ABANDONED_AFTER: Final = 90 * SECOND
"""An eviction that is not repeated for this long has been given up. kubectl repeats it every 5 s."""
_DELETION_ABANDONED_AFTER: Final = 1200 * SECOND
"""A ReplicaSet backs off for at most 1,000 s."""
_RENEW_AFTER: Final = 10 * SECOND
_MARKING_SECONDS: Final = 30


class Removal(Frozen):
    """An eviction, or a ReplicaSet's deletion."""

    namespace: str
    name: str
    is_eviction: bool


class NoSurplusError(Exception):
    """The Pod's ReplicaSet has no reason to delete it, so the request is outdated or forged."""


class Marking:
    """`timeout` is how many seconds a Pod's work is awaited, or None for the defaults."""

    def __init__(self, cluster: GuardClient, view: GuardView, clock: Clock, timeout: float | None) -> None:
        self._cluster = cluster
        self._view = view
        self._clock = clock
        self._eviction_timeout = round((timeout or _EVICTION_SECONDS) * SECOND)
        self._deletion_timeout = round((timeout or _DELETION_SECONDS) * SECOND)
        self._under_way: dict[Removal, asyncio.Task[tuple[GuardedPod, Mark] | None]] = {}
        self._releasing: set[tuple[str, str]] = set()
        """The Pods whose release is being written, and so is not in the view yet."""
        self._failures: dict[Removal, tuple[int, int]] = {}
        """When each removal first could not be marked, and when it counts as abandoned."""

    async def mark(self, removal: Removal) -> tuple[GuardedPod, Mark] | None:
        """Return the Pod and its mark, or None if the guard leaves the Pod alone.

        The marking goes on if the caller gives up. Raises a KubeError, TimeoutError or NoSurplusError.
        """
        if removal not in self._under_way:
            self._under_way[removal] = start_shared(self._mark_despite_conflicts(removal))
        marked = await asyncio.shield(self._under_way[removal])
        self._failures.pop(removal, None)
        return marked

    def mark_after_failure(self, removal: Removal, pod: GuardedPod) -> Mark:
        """Return the mark to go by when `mark` has failed. `pod` is as the watch shows it."""
        now = self._clock.wall()
        self._failures = {each: times for each, times in self._failures.items() if now < times[1]}
        since, _ = self._failures.get(removal, (now, now))
        patience = _EVICTION_ABANDONED_AFTER if removal.is_eviction else _DELETION_ABANDONED_AFTER
        self._failures[removal] = since, now + patience

        stored = mark_of(pod).current(since)  # the mark of an eviction cannot be renewed meanwhile
        if stored == Mark():
            return Mark(deadline=since + min(_UNMARKED_WAIT, self._eviction_timeout))
        return Mark(deadline=min(stored.deadline or 0, since + self._eviction_timeout))

    async def _mark_despite_conflicts(self, removal: Removal) -> tuple[GuardedPod, Mark] | None:
        try:
            async with asyncio.timeout(_MARKING_SECONDS):
                while True:
                    # A heartbeat or the other replica may change the Pod between the read and the write.
                    with suppress(ConflictError):
                        return await self._mark_once(removal)
        finally:
            del self._under_way[removal]
            if not removal.is_eviction:
                self._releasing.discard((removal.namespace, removal.name))

    async def _mark_once(self, removal: Removal) -> tuple[GuardedPod, Mark] | None:
        pod, has_other_scheduler = await asyncio.gather(
            self._cluster.read(removal.namespace, removal.name),
            self._cluster.is_other_scheduler_running(self._clock.wall()),
        )
        if has_other_scheduler or not is_runtime_pod(pod) or not is_running(pod):
            return None

        # Mark even a Pod that looks empty: the scheduler may be about to give it a Run.
        now = self._clock.wall()
        stored = mark_of(pod)
        mark = self._mark_for_eviction(stored, now) if removal.is_eviction else self._mark_for_deletion(stored, now)
        if mark.is_released and not stored.is_released:
            await self._check_surplus(pod)
            self._releasing.add(pod.key)
        if mark != stored:
            await self._cluster.write(pod, mark)
        return pod, mark

    def _mark_for_eviction(self, stored: Mark, now: int) -> Mark:
        """The evicter repeats its request, so the Pod stays in its ReplicaSet, and the mark lasts while it does."""
        mark = stored.current(now)
        deadline = now + self._eviction_timeout
        until = now + _EVICTION_ABANDONED_AFTER
        if mark.is_released:
            return replace(mark, deadline=min(deadline, mark.deadline or 0))
        if mark.evicting_until is None:
            return Mark(deadline=deadline, evicting_until=until)
        is_renewal_due = until - mark.evicting_until >= _RENEW_AFTER
        return replace(mark, evicting_until=until) if is_renewal_due else mark

    def _mark_for_deletion(self, stored: Mark, now: int) -> Mark:
        """Release the Pod. A ReplicaSet would repeat its request at each heartbeat, and so slow down all others."""
        deadline = stored.current(now).deadline
        return Mark(deadline=now + self._deletion_timeout if deadline is None else deadline, is_released=True)

    async def _check_surplus(self, pod: GuardedPod) -> None:
        """Raise NoSurplusError unless the ReplicaSet has enough Pods without this one.

        The guard deletes a released Pod, and many people can read the token with which a request could be forged.
        """
        replicas = await self._cluster.replicas_of_controller(pod)
        if replicas is not None and self._count_others_that_stay(pod) < replicas:
            await self._view.catch_up(pod.kind)  # the watch may lack new Pods
        if replicas is None or self._count_others_that_stay(pod) < replicas:
            raise NoSurplusError(
                f"Runtime Pod {pod.metadata.name} has no ReplicaSet with more Pods than it should have"
            )

    def _count_others_that_stay(self, pod: GuardedPod) -> int:
        leaving = {pod.key, *self._releasing}
        siblings = (each for each in self._view.pods.values() if each.controller == pod.controller)
        return sum(each.key not in leaving and each.is_replica for each in siblings)
