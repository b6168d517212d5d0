"""Runs the background tasks of a server that has started, and shuts the server down gracefully.

At shutdown the health service reports NOT_SERVING, the driver (the scheduling loop) stops taking work from the queue,
binds in flight finish, the listeners close, the Lease is released, and the last Events are sent.
"""

import asyncio
from collections.abc import Coroutine
from typing import Any, Final

from berth_server.api.errors import PlacementError, Reason
from berth_server.app.cluster_access import EVENTS_TASK
from berth_server.app.demo.console import Console
from berth_server.app.demo.welcome import welcome
from berth_server.app.extender import ExtenderParts
from berth_server.app.leadership import Candidacy
from berth_server.app.loop_lag import measure_lag
from berth_server.app.stopping import Stopping, cancel_and_wait
from berth_server.app.wiring import Parts
from berth_server.config.addresses import TcpAddress
from berth_server.config.settings import Settings
from berth_server.driver.loop import Driver
from berth_server.observability.collector import Collector
from berth_server.observability.logging import Log
from berth_server.placement.cycle.shared_indexes import refresh_on_standby
from berth_server.rpc.server import RpcServer

GRACE_SECONDS: Final = 25.0
"""How long shutdown waits for gRPC calls. It is shorter than a Pod's default termination grace period of 30 s."""
SHORT_GRACE_SECONDS: Final = 3.0
"""The wait for the extender's calls, and for gRPC calls after the Lease was lost: callers must reach the new leader."""
FRESH_SECONDS: Final = 60.0
"""A leader whose cached cluster state is older than this is unhealthy. An idle watch renews about every 30 s."""
_HEALTH_PERIOD_SECONDS: Final = 1.0


class _TaskStage:
    """Background tasks that shutdown cancels together. A task that raises shuts down the whole server."""

    def __init__(self, stopping: Stopping, log: Log) -> None:
        self._stopping = stopping
        self._log = log
        self._tasks: list[asyncio.Task[None]] = []

    def start(self, name: str, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work, name=name)
        task.add_done_callback(self._stop_server_if_failed)
        self._tasks.append(task)

    async def cancel(self) -> None:
        await cancel_and_wait(self._tasks)

    def _stop_server_if_failed(self, task: asyncio.Task[None]) -> None:
        if task.cancelled() or task.exception() is None:
            return
        self._log.error("a background task failed: shutting down", part=task.get_name(), exc_info=task.exception())
        self._stopping.fail()


class RunningServer:
    """A server whose listeners are open and whose cluster is loaded."""

    def __init__(
        self,
        stopping: Stopping,
        settings: Settings,
        parts: Parts,
        rpc_server: RpcServer,
        extender: ExtenderParts | None,
        log: Log,
    ) -> None:
        self._stopping = stopping
        self._settings = settings
        self._parts = parts
        self._service = parts.service
        self._rpc_server = rpc_server
        self._extender = extender
        self._log = log
        self._driver = Driver(parts.service, log) if settings.driver == "in-process" else None

        # These end before the work in flight is finished, so that no new work starts.
        self._ended_first = _TaskStage(stopping, log)
        # These end after that work, which needs the watches and the Lease.
        self._ended_after_work = _TaskStage(stopping, log)
        # The task that sends Kubernetes Events ends once they are sent.
        self._ended_last = _TaskStage(stopping, log)

    async def run(self) -> None:
        """Run the background tasks until `stopping` is set, and then shut down."""
        self._start_tasks_of_every_replica()
        candidacy = self._parts.candidacy
        if candidacy is None:
            await self._start_leading()
        else:
            # A standby keeps the filters' indexes current, so that it need not build them when it becomes the leader.
            self._ended_after_work.start("indexes", refresh_on_standby(self._service.reader))
            self._ended_after_work.start("election", self._run_election(candidacy))
        self._start_terminal_output()

        await self._stopping.wait()
        self._log.info("stopping")
        await self._shut_down()

    def _start_tasks_of_every_replica(self) -> None:
        for name, make_coroutine in self._parts.background.items():
            stage = self._ended_last if name == EVENTS_TASK else self._ended_after_work
            stage.start(name, make_coroutine())
        if self._parts.kruntimes_watch is not None:
            self._ended_first.start("kruntimes' Lease", self._parts.kruntimes_watch.run())

        garbage_collector = Collector(self._service.clock.monotonic, self._log)
        self._ended_after_work.start("collector", garbage_collector.run())
        self._ended_after_work.start("loop lag", measure_lag(self._service.clock, self._service.metrics))
        self._ended_first.start("health", self._report_leadership())

    async def _report_leadership(self) -> None:
        """Keep the health check `berth.v1.Writer` current. It tells clients whether this replica can act as leader."""
        reader = self._service.reader
        while True:
            # A leader that is still taking over from its predecessor refuses calls.
            takes_calls = reader.replica.leader and not reader.replica.is_taking_over
            await self._rpc_server.set_writer(writer=takes_calls and reader.view_age() <= FRESH_SECONDS)
            await asyncio.sleep(_HEALTH_PERIOD_SECONDS)

    async def _start_leading(self) -> None:
        await self._rpc_server.set_writer(writer=self._service.reader.replica.leader)
        if self._stopping.is_set():
            return
        if self._driver is not None:
            self._ended_first.start("driver", drive_while_leader(self._driver))
        if self._extender is not None:
            # This task has kube-scheduler retry the Pods that the extender has rejected.
            self._ended_first.start("extender wake-ups", self._extender.service.waker.run())

    async def _run_election(self, candidacy: Candidacy) -> None:
        """Run the election. If the Lease is lost, stop the process, so that none of its state as leader survives."""
        await candidacy.run(self._service, self._address_for_clients(), self._start_leading)
        self._stopping.fail()

    def _address_for_clients(self) -> str:
        """Return the address at which clients reach this replica, or an empty string if there is none."""
        if self._settings.advertise is not None:
            return str(self._settings.advertise)
        for address in self._rpc_server.addresses:
            if isinstance(address, TcpAddress) and not address.is_wildcard:
                return str(address)
        return ""

    def _start_terminal_output(self) -> None:
        """Start the tasks of `--show` and `--welcome`."""
        parts = self._parts
        addresses = self._rpc_server.addresses
        if self._settings.show:
            console = Console(self._service, parts.inspector, parts.origin, addresses, live=parts.play is not None)
            self._ended_first.start("console", console.run(driven=self._driver is not None))
        if self._settings.welcome:
            self._ended_first.start("welcome", welcome(self._service, parts.inspector, addresses))

    async def _shut_down(self) -> None:
        await self._ended_first.cancel()
        await self._finish_work_in_flight()
        await self._ended_after_work.cancel()
        await self._service.stop()
        if self._parts.candidacy is not None:
            await self._parts.candidacy.release(self._service)

        # Events only report what has happened, so the next leader need not wait for them.
        await self._service.telemetry.recorder.drain()
        await self._ended_last.cancel()

    async def _finish_work_in_flight(self) -> None:
        """Refuse new calls, complete the calls and writes in flight, and store what the next leader needs."""
        service = self._service
        candidacy = self._parts.candidacy
        has_lost_lease = candidacy is not None and candidacy.is_deposed
        grace_seconds = SHORT_GRACE_SECONDS if has_lost_lease else GRACE_SECONDS
        closing = asyncio.create_task(self._close_rpc_server(grace_seconds))

        if self._driver is not None:
            await self._driver.settle()  # waits for the driver's binds
        service.writes.reconciler.stop()  # no more status writes are started
        await service.drain()
        await service.preemption.tainter.remove_all()  # there may be no next leader to remove the taints from Nodes
        await closing

        await service.callers.records.hand_over()  # stores the callers' reservations
        if self._extender is not None:
            await self._extender.server.stop(SHORT_GRACE_SECONDS)

    async def _close_rpc_server(self, grace_seconds: float) -> None:
        await self._rpc_server.drain()
        await self._rpc_server.stop(grace_seconds)


async def drive_while_leader(driver: Driver) -> None:
    """Run the driver (the scheduling loop) until cancelled or until leadership is lost. Other errors propagate."""
    try:
        await driver.run()
    except PlacementError as error:
        if error.reason not in {Reason.NOT_LEADER, Reason.NO_LEADER}:
            raise
