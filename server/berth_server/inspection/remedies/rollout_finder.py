"""Finds the Deployment, StatefulSet or DaemonSet of a Pod, and the state of its rollout.

A *census* has the Pods and the stored revisions of a workload. Berth does not watch Deployments, so a Deployment's
strategy is read from the API server.
"""

import asyncio
from collections.abc import Callable

from berth_server.inspection.controllers.census import Census, OwnerKey, take_census
from berth_server.inspection.remedies.pending_set import is_manifest
from berth_server.inspection.remedies.rollouts import CurrentRollout
from berth_server.inspection.reports.reading import Reading
from berth_server.inspection.reports.workloads import policy_of
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader


class RolloutFinder:
    """Serves one call, and remembers each census that it has taken."""

    def __init__(self, reader: Reader, pause: ShortSteps, begin_reading: Callable[[float], Reading]) -> None:
        """`begin_reading` starts to read from the API server. It takes the seconds that earlier reads have used."""
        self._reader = reader
        self._pause = pause
        self._begin_reading = begin_reading
        self._seconds_of_reading = 0.0
        """The time spent on reading Deployments. Computing does not count against the time limit for reads."""
        self._censuses: dict[OwnerKey, Census] = {}

    async def census_of(self, item: Item) -> Census | None:
        """Return the Deployment, StatefulSet or DaemonSet of an item of the cluster, or None for any other item."""
        key = OwnerKey.of_item(item)
        has_known_controller = item.is_daemon or key.kind in CurrentRollout.KINDS
        if is_manifest(item) or not has_known_controller:
            return None
        if key not in self._censuses:
            await self._take_censuses(item.namespace)
        return self._censuses.get(key)

    async def _take_censuses(self, namespace: str) -> None:
        """Take the census of every workload of a namespace, in short steps."""
        censuses: dict[OwnerKey, Census] = {}
        steps_that_fill_them = take_census(self._reader.state, censuses, namespace)
        async for _ in self._pause.each(steps_that_fill_them):
            pass
        self._censuses |= censuses

    async def census_to_rehearse(self, item: Item) -> Census | None:
        """Return the item's Deployment or StatefulSet, or None. The members of a group are never rehearsed."""
        if item.group or item.is_daemon:
            return None
        return await self.census_of(item)

    async def read_rollout(self, census: Census | None) -> CurrentRollout | None:
        """Return the workload's rollout, with a Deployment's strategy as the API server has it, if that is readable."""
        loop = asyncio.get_running_loop()
        started_at = loop.time()  # not the reader's clock, which is stopped for a cluster from files
        policy = None
        if census:
            reading = self._begin_reading(self._seconds_of_reading)
            policy = await policy_of(reading, census.key)
        self._seconds_of_reading += loop.time() - started_at
        return CurrentRollout.of(census, self._reader.state, policy)
