"""Marks a Pod whose removal was requested, so that it becomes empty, and decides how long its work is awaited."""

import asyncio
from collections import OrderedDict
from contextlib import suppress
from dataclasses import replace
from typing import Final

from berth_server.api.ports import ConflictError, KubeError
from berth_server.guard.cluster import GuardClient
from berth_server.guard.mark import GuardedPod, Mark, is_running, is_runtime_pod, mark_of
from berth_server.guard.shared_read import start_shared
from berth_server.guard.view import GuardView
from berth_server.guard.work import Work
from berth_server.objects.clock import SECOND, Clock
from berth_server.objects.frozen import Frozen

_EVICTION_SECONDS: Final = 600
"""Somebody waits for an eviction. EKS fails the upgrade of a node group after 15 minutes."""
_DELETION_SECONDS: Final = 3600
"""Nobody waits for a released Pod, but it keeps its quota, and each rollout may add more of them."""
_LONGEST_RUN_SECONDS: Final = 86400
"""A Run with a longer timeout than that hour extends it, up to this."""
_UNMARKED_WAIT: Final = 120 * SECOND
"""A Pod without a mark goes on getting Runs, and its ReplicaSet goes on asking. So this only bridges an outage."""
_EVICTION_ABANDONED_AFTER: Final = 90 * SECOND
"""An eviction that is not repeated for this long has been given up. kubectl repeats it every 5 s."""
_DELETION_ABANDONED_AFTER: Final = 1200 * SECOND
"""A ReplicaSet backs off for at most 1,000 s."""
_DRY_RUN_SECONDS: Final = 1
"""The dry run passes every webhook on evictions. If one of them hangs, the Pod is marked without the answer."""
_RENEW_AFTER: Final = 10 * SECOND
_MARKING_SECONDS: Final = 30
_MARKS_AT_ONCE: Final = 32
"""With more, a write would queue behind other Pods' reads until a heartbeat has outdated its own."""


class Removal(Frozen):
    """An eviction, or a ReplicaSet's deletion."""

    namespace: str
    name: str
    is_eviction: bool


class MustStayError(Exception):
    """The Pod could not go even if it were empty, so it stays open."""


class Marking:
    """`timeout` is how many seconds a Pod's work is awaited, or None for the defaults."""

    def __init__(self, cluster: GuardClient, view: GuardView, clock: Clock, timeout: float | None) -> None:
        self._cluster = cluster
        self._view = view
        self._clock = clock
        self._eviction_timeout = round((timeout or _EVICTION_SECONDS) * SECOND)
        self._timeout = timeout
        self._under_way: dict[Removal, asyncio.Task[tuple[GuardedPod, Mark] | None]] = {}
        self._turns = asyncio.Semaphore(_MARKS_AT_ONCE)
        self._releasing: set[tuple[str, str]] = set()
        """The Pods whose release is being written, and so is not in the view yet."""
        self._evictions = _RepeatedRemovals()
        """Since when each evicter has waited for a closed Pod. A restart only lengthens a wait."""
        self._failures = _RepeatedRemovals()
        """Since when each removal could not be marked."""
        self._last_marked_at = 0

    async def mark(self, removal: Removal) -> tuple[GuardedPod, Mark] | None:
        """Return the Pod and its mark, or None if the guard leaves the Pod alone.

        The marking goes on if the caller gives up. Raises a KubeError, TimeoutError or MustStayError.
        """
        if removal not in self._under_way:
            self._under_way[removal] = start_shared(self._mark_in_turn(removal))
        marked = await asyncio.shield(self._under_way[removal])
        self._failures.forget(removal)
        return marked

    def mark_after_failure(self, removal: Removal, pod: GuardedPod) -> Mark:
        """Return the mark to go by when `mark` has failed. `pod` is as the watch shows it."""
        since = self._failures.note(removal, self._clock.wall())
        stored = mark_of(pod).current(since)  # the mark of an eviction cannot be renewed meanwhile
        deadline = stored.deadline
        if deadline is None:
            # While other Pods get their first marks, there is no outage, and this Pod only waits for its turn.
            deadline = max(since, self._last_marked_at) + _UNMARKED_WAIT
        return Mark(deadline=min(deadline, since + self._eviction_timeout))

    async def _mark_in_turn(self, removal: Removal) -> tuple[GuardedPod, Mark] | None:
        try:
            if removal.is_eviction:
                await self._check_budget(removal)
            async with self._turns, asyncio.timeout(_MARKING_SECONDS):
                while True:
                    # A heartbeat or the other replica may change the Pod between the read and the write.
                    with suppress(ConflictError):
                        return await self._mark_once(removal)
        finally:
            del self._under_way[removal]
            if not removal.is_eviction:
                self._releasing.discard((removal.namespace, removal.name))

    async def _check_budget(self, removal: Removal) -> None:
        """Raise MustStayError if a budget keeps an open Pod. It comes before the read, which would get outdated."""
        pod = self._view.pods.get((removal.namespace, removal.name))
        if pod is None or mark_of(pod).current(self._clock.wall()).deadline is not None:
            return
        self._evictions.forget(removal)
        with suppress(KubeError, TimeoutError):
            async with asyncio.timeout(_DRY_RUN_SECONDS):
                if refusal := await self._cluster.refusal_of_budget(pod):
                    self._failures.forget(removal)
                    raise MustStayError(refusal)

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
        mark = self._mark_for_eviction(stored, now) if removal.is_eviction else self._mark_for_deletion(pod, now)
        if mark.is_released and not stored.is_released:
            await self._check_surplus(pod)
            self._releasing.add(pod.key)
        answered = self._mark_for_evicter(removal, mark, now) if removal.is_eviction else mark
        if answered.seconds_left(now) <= 0:  # the guard then deletes a released Pod, which a budget might not let go
            mark = answered
        if mark != stored:
            await self._cluster.write(pod, mark)
        if stored.deadline is None:
            self._last_marked_at = now
        return pod, answered

    def _mark_for_evicter(self, removal: Removal, mark: Mark, now: int) -> Mark:
        """Shorten a released Pod's wait at first only in the answers, because the evicter may give up."""
        since = self._evictions.note(removal, now)
        if not mark.is_released:
            return mark
        return replace(mark, deadline=min(mark.deadline or 0, since + self._eviction_timeout))

    def _mark_for_eviction(self, stored: Mark, now: int) -> Mark:
        """The evicter repeats its request, so the Pod stays in its ReplicaSet, and the mark lasts while it does."""
        mark = stored.current(now)
        deadline = now + self._eviction_timeout
        until = now + _EVICTION_ABANDONED_AFTER
        if mark.is_released:
            return mark
        if mark.deadline is None or mark.evicting_until is None:
            return Mark(deadline=deadline, evicting_until=until)
        is_renewal_due = until - mark.evicting_until >= _RENEW_AFTER
        return replace(mark, evicting_until=until) if is_renewal_due else mark

    def _mark_for_deletion(self, pod: GuardedPod, now: int) -> Mark:
        """Release the Pod. A ReplicaSet would repeat its request at each heartbeat, and so slow down all others."""
        stored = mark_of(pod)
        if stored.is_released:
            return stored
        return mark_for_release(self._view.work_on(pod, is_rollout=True), now, self._timeout)

    async def _check_surplus(self, pod: GuardedPod) -> None:
        """Raise MustStayError unless the ReplicaSet has enough Pods without this one.

        The guard deletes a released Pod, and many people can read the token with which a request could be forged.
        """
        replicas = await self._cluster.replicas_of_controller(pod)
        if replicas is not None and self._count_others_that_stay(pod) < replicas:
            await self._view.catch_up(pod.kind)  # the watch may lack new Pods
        if replicas is None or self._count_others_that_stay(pod) < replicas:
            raise MustStayError(f"Runtime Pod {pod.metadata.name} has no ReplicaSet with more Pods than it should have")

    def _count_others_that_stay(self, pod: GuardedPod) -> int:
        siblings = self._view.replicas.get(pod.controller, set())
        return len(siblings) - len(siblings & {pod.key, *self._releasing})


def mark_for_release(work: list[Work], now: int, timeout: float | None) -> Mark:
    """Return the mark of a Pod that is released now with this work. `timeout` is as for `Marking`."""
    longest = max((each.timeout for each in work), default=0)
    seconds = timeout or max(_DELETION_SECONDS, min(longest, _LONGEST_RUN_SECONDS))
    return Mark(deadline=now + round(seconds * SECOND), is_released=True)


class _RepeatedRemovals:
    """Remembers since when each removal has been requested, until it counts as abandoned."""

    def __init__(self) -> None:
        self._times: OrderedDict[Removal, tuple[int, int]] = OrderedDict()
        """The first request, and when the removal counts as abandoned. The least recent request comes first."""

    def note(self, removal: Removal, now: int) -> int:
        """Record a request, and return the time of the first one."""
        since, abandoned_at = self._times.pop(removal, (now, now))
        if abandoned_at <= now:
            since = now
        longest_pause = _EVICTION_ABANDONED_AFTER if removal.is_eviction else _DELETION_ABANDONED_AFTER
        self._times[removal] = since, now + longest_pause

        while next(iter(self._times.values()))[1] <= now:
            self._times.popitem(last=False)
        return since

    def forget(self, removal: Removal) -> None:
        self._times.pop(removal, None)
