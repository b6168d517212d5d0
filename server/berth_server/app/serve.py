"""`berth-server serve`: starts the server, runs it, and shuts it down gracefully.

At shutdown the health service reports NOT_SERVING, the driver (the scheduling loop) stops taking work from the queue,
binds in flight finish, the listeners close, the Lease is released, and the last Events are sent. The process exits
immediately on a second signal, or on a signal that arrives before the server has started.
"""

import asyncio
import resource
import sys
from collections.abc import Coroutine
from contextlib import AsyncExitStack, ExitStack, suppress
from typing import Any, Final

import uvloop
from prometheus_client import ProcessCollector

from berth.revision import revision
from berth_server.app.demo.console import Console
from berth_server.app.demo.welcome import welcome
from berth_server.app.extender import ExtenderParts, build_extension
from berth_server.app.leadership import Candidacy, Lead, drive, keep_health
from berth_server.app.loop_lag import measure_lag
from berth_server.app.stopping import Stopping, listen_for_signals
from berth_server.app.wiring import EVENTS, Parts, StartError, build_parts
from berth_server.config.addresses import TcpAddress
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.driver.loop import Driver
from berth_server.extender.handler import CallLimits
from berth_server.extender.server import ExtenderError
from berth_server.kube.client.credentials import CredentialsError
from berth_server.kube.memory.errors import ManifestError
from berth_server.observability.collector import Collector, reading_much
from berth_server.observability.exposition import Exposition, ExpositionError, Pair, serve_metrics
from berth_server.observability.log_setup import configure_logging, log_loop_error, start_log
from berth_server.observability.logging import Log
from berth_server.observability.outage_log import OutageLog
from berth_server.placement.cycle.shared_indexes import build_shared_indexes, refresh_on_standby
from berth_server.placement.service import PlacementService
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.forwarding import Forwarder
from berth_server.rpc.listeners import ListenError
from berth_server.rpc.server import RpcServer, build_server
from berth_server.rpc.tls import Certificates, ListenerTlsError

GRACE_SECONDS: Final = 25.0
"""How long shutdown waits for gRPC calls. It is shorter than a Pod's default termination grace period of 30 s."""
SHORT_GRACE_SECONDS: Final = 3.0
"""The wait for the extender's calls, and for gRPC calls after the Lease was lost: callers must reach the new leader."""
OPEN_FILES: Final = 65_536


def serve(settings: Settings, config: Config) -> None:
    """Serve until SIGINT or SIGTERM. Raises StartError for problems that the operator can fix."""
    log = OutageLog(start_log(settings.log_format, settings.log_level))
    for warning in config.warnings:
        log.warning(warning)
    _raise_file_limit()
    try:
        stopping = uvloop.run(_serve(settings, config, log))
    except (CredentialsError, ListenError, ManifestError, ExpositionError, ExtenderError, ListenerTlsError) as error:
        raise StartError(str(error)) from None
    if stopping.failed:
        sys.exit(1)


def _raise_file_limit() -> None:
    """Raise the limit on open files. With the usual 1,024, idle clients could use up the sockets for API writes.

    Binds and Lease renewals would then fail.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = OPEN_FILES if hard == resource.RLIM_INFINITY else min(OPEN_FILES, hard)
    if 0 <= soft < wanted:  # a negative limit means unlimited
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


async def _serve(settings: Settings, config: Config, log: Log) -> Stopping:
    """Build the server, open its listeners, load the cluster, and serve until the returned event is set.

    The listeners open first, but the server counts as synced only once the cluster is loaded.
    """
    asyncio.get_running_loop().set_exception_handler(log_loop_error)
    async with AsyncExitStack() as stack:
        # Garbage collection is off until `reading.close()`, when the cluster is loaded.
        reading = stack.enter_context(ExitStack())
        reading.enter_context(reading_much())
        parts = build_parts(settings, config, log, revision=revision())
        if parts.tracer is not None:
            configure_logging(settings.log_format, level=settings.log_level, trace_id=parts.tracer.trace_id)
            stack.callback(parts.tracer.close)
        certificates = None if settings.tls is None else Certificates(settings.tls, log)
        forwarder = None
        # `candidacy` is this replica's part in leader election. A standby forwards calls to the leader's address.
        if parts.candidacy is not None:
            forwarder = Forwarder(lambda: parts.service.reader.replica.address, certificates, parts.service.clock, log)
            stack.push_async_callback(forwarder.close)
            if certificates is not None:
                parts.candidacy.publish_tls_name(certificates.peer_trust().name)
        server = build_server(
            settings.listen,
            parts.service,
            parts.inspector,
            parts.metrics,
            deadlines=CallDeadlines(clock=parts.service.clock),
            reflection_enabled=settings.reflection,
            tracer=parts.tracer,
            certificates=certificates,
            health_address=settings.health_listen,
            access=parts.access,
            forwarder=forwarder,
        )
        if settings.metrics_listen is not None:
            stack.callback(_serve_metrics(parts, settings, settings.metrics_listen).close)
        extender_parts = build_extension(
            settings, parts, CallLimits(server.guard.admission, server.guard.rate_limiter), log
        )
        if extender_parts is not None:
            stack.push_async_callback(extender_parts.server.stop)
            await extender_parts.server.start()
        if parts.connection is not None:
            await stack.enter_async_context(parts.connection)
        stopping = listen_for_signals()
        await server.start()
        stack.push_async_callback(parts.service.stop)
        if not await _done_before(stopping, _start(settings, parts)):
            await server.stop(0)
            return stopping
        reading.close()
        await server.set_synced(synced=True)
        # With --show, the console prints the cluster's description, wrapped to its width, so the log omits it.
        origin = {} if settings.show else {"cluster": parts.origin}
        extender = {} if extender_parts is None else {"extender": str(extender_parts.server.address)}
        log.info("serving", listen=[str(address) for address in server.addresses], **extender, **origin)
        await _run_until(stopping, settings, parts, server, extender_parts, log)
    log.info("stopped")
    return stopping


async def _start(settings: Settings, parts: Parts) -> None:
    """Load the cluster. With leader election, the promotion derives the standing reservations instead."""
    if parts.candidacy is not None:
        await parts.candidacy.look()  # reads the Lease, which must come before the lists
    # On a real cluster, do not wait for an optional resource whose list fails.
    await parts.service.start(needs_all=parts.connection is None)
    if settings.role == "scheduler":
        # Build the filters' indexes now, so that the first decision need not.
        await build_shared_indexes(parts.service.reader)
    if parts.candidacy is None:
        await parts.service.derive_standing_reservations()


def _serve_metrics(parts: Parts, settings: Settings, address: TcpAddress) -> Exposition:
    assert parts.registry is not None
    parts.metrics.create_all_series()
    ProcessCollector(registry=parts.registry)
    files = settings.tls if settings.metrics_tls else None
    return serve_metrics(
        parts.registry,
        address.host,
        address.port,
        token_file=settings.metrics_token_file,
        tls=None if files is None else Pair(files.certificate, files.key, files.client_ca),
    )


async def _run_until(
    stopping: Stopping,
    settings: Settings,
    parts: Parts,
    server: RpcServer,
    extender_parts: ExtenderParts | None,
    log: Log,
) -> None:
    """Run the background tasks until `stopping` is set, and then shut down in order.

    The tasks are cancelled in three groups: `ended_first` before the work in flight is finished, so that no new work
    starts; `background` after that work, which needs the watches; and `ended_last` once the Events are sent.
    """

    def supervised(name: str, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        return _supervised(name, work, stopping, log)

    service = parts.service
    candidacy = parts.candidacy
    started = {name: supervised(name, begin()) for name, begin in parts.background.items()}
    # EVENTS names the task that sends Kubernetes Events.
    ended_last = [started.pop(EVENTS)] if EVENTS in started else []
    background = list(started.values())
    background.append(supervised("collector", Collector(service.clock.monotonic, log).run()))  # collects garbage
    background.append(supervised("loop lag", measure_lag(service.clock, service.metrics)))
    driver = Driver(parts.service, log) if settings.driver == "in-process" else None
    # The health check `berth.v1.Writer` tells clients whether this replica leads.
    ended_first = [supervised("health", keep_health(service, lambda writer: server.set_writer(writer=writer)))]

    async def lead() -> None:
        await server.set_writer(writer=service.reader.replica.leader)
        if driver is not None and not stopping.is_set():
            ended_first.append(supervised("driver", drive(driver)))
        if extender_parts is not None and not stopping.is_set():
            # This task has kube-scheduler retry the Pods that the extender has rejected.
            ended_first.append(supervised("extender wake-ups", extender_parts.service.waker.run()))

    if candidacy is None:
        await lead()
    else:
        background.append(supervised("indexes", refresh_on_standby(service.reader)))
        background.append(
            supervised("election", _elect(candidacy, service, _address(settings, server), lead, stopping))
        )
    if settings.show:
        console = Console(service, parts.inspector, parts.origin, server.addresses, live=parts.play is not None)
        ended_first.append(supervised("console", console.run(driven=driver is not None)))
    if settings.welcome:
        ended_first.append(supervised("welcome", welcome(service, parts.inspector, server.addresses)))
    await stopping.wait()
    log.info("stopping")
    await _cancel(ended_first)
    await _finish_work(parts, server, extender_parts, driver)
    await _cancel(background)
    await service.stop()
    if candidacy is not None:
        await candidacy.release(service)
    # Events only report what has happened, so the next leader need not wait for them.
    await service.telemetry.recorder.drain()
    await _cancel(ended_last)


async def _finish_work(
    parts: Parts, server: RpcServer, extender_parts: ExtenderParts | None, driver: Driver | None
) -> None:
    """Refuse new calls, complete the calls and writes in flight, and store what the next leader needs."""
    service = parts.service
    is_deposed = parts.candidacy is not None and parts.candidacy.is_deposed
    closing = asyncio.create_task(_close(server, SHORT_GRACE_SECONDS if is_deposed else GRACE_SECONDS))
    if driver is not None:
        await driver.settle()  # waits for the driver's binds
    service.writes.reconciler.stop()  # no more status writes are started
    await service.drain()
    await service.preemption.tainter.remove_all()  # there may be no next leader to remove the taints from Nodes
    await closing
    await service.callers.records.hand_over()  # stores the callers' reservations
    if extender_parts is not None:
        await extender_parts.server.stop(SHORT_GRACE_SECONDS)


async def _elect(candidacy: Candidacy, service: PlacementService, address: str, lead: Lead, stopping: Stopping) -> None:
    """Run the election. If the Lease is lost, stop the process, so that none of its state as leader survives."""
    await candidacy.run(service, address, lead)
    stopping.failed = True
    stopping.set()


def _address(settings: Settings, server: RpcServer) -> str:
    """Return the address at which clients reach this replica, or an empty string if there is none."""
    if settings.advertise is not None:
        return str(settings.advertise)
    reachable = (address for address in server.addresses if isinstance(address, TcpAddress) and not address.is_wildcard)
    return str(next(reachable, ""))


async def _close(server: RpcServer, grace: float) -> None:
    await server.drain()
    await server.stop(grace)


async def _done_before(stopping: asyncio.Event, work: Coroutine[Any, Any, None]) -> bool:
    """Run `work` and return True, or cancel it and return False if `stopping` is set first. Errors propagate."""
    working = asyncio.create_task(work)
    waiting = asyncio.create_task(stopping.wait())
    await asyncio.wait((working, waiting), return_when=asyncio.FIRST_COMPLETED)
    waiting.cancel()
    if working.done():
        working.result()
        return True
    await _cancel([working])
    return False


def _supervised(name: str, work: Coroutine[Any, Any, None], stopping: Stopping, log: Log) -> asyncio.Task[None]:
    """Start a background task. If it raises, log the error and shut down the whole server."""

    def on_done(task: asyncio.Task[None]) -> None:
        if not task.cancelled() and task.exception() is not None:
            log.error("a background task failed: shutting down", part=name, exc_info=task.exception())
            stopping.failed = True
            stopping.set()

    task = asyncio.create_task(work, name=name)
    task.add_done_callback(on_done)
    return task


async def _cancel(tasks: list[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
