"""`berth-server serve`: builds the server, opens its listeners, loads the cluster, and runs until a signal arrives.

The listeners open first, but the server counts as synced only once the cluster is loaded. `running` has what follows:
the background tasks and the graceful shutdown. The process exits immediately on a second signal, or on a signal that
arrives before the server has started.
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
from berth_server.app.errors import StartError
from berth_server.app.extender import ExtenderParts, build_extender
from berth_server.app.running import RunningServer
from berth_server.app.stopping import Stopping, cancel_and_wait, listen_for_signals
from berth_server.app.wiring import Parts, build_parts
from berth_server.config.addresses import TcpAddress
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.extender.handler import CallLimits
from berth_server.extender.server import ExtenderError
from berth_server.kube.client.credentials import CredentialsError
from berth_server.kube.memory.errors import ManifestError
from berth_server.observability.collector import reading_much
from berth_server.observability.exposition import Exposition, ExpositionError, Pair, serve_metrics
from berth_server.observability.log_setup import configure_logging, log_loop_error, start_log
from berth_server.observability.logging import Log
from berth_server.observability.outage_log import OutageLog
from berth_server.placement.cycle.shared_indexes import build_shared_indexes
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.forwarding import Forwarder
from berth_server.rpc.listeners import ListenError
from berth_server.rpc.server import RpcServer, build_server
from berth_server.rpc.tls import Certificates, ListenerTlsError

OPEN_FILES: Final = 65_536
"""The limit on open files that the server asks for, as far as the hard limit allows."""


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
    """Start the server, and serve until the returned event is set."""
    asyncio.get_running_loop().set_exception_handler(log_loop_error)
    async with AsyncExitStack() as cleanup:
        # `reading_much` turns garbage collection off. It has a stack of its own, which is closed as soon as the cluster
        # is loaded.
        collection_pause = cleanup.enter_context(ExitStack())
        collection_pause.enter_context(reading_much())

        parts = build_parts(settings, config, log, revision=revision())
        if parts.tracer is not None:
            configure_logging(settings.log_format, level=settings.log_level, trace_id=parts.tracer.trace_id)
            cleanup.callback(parts.tracer.close)

        rpc_server = _build_rpc_server(settings, parts, log, cleanup)
        if settings.metrics_listen is not None:
            metrics_server = _serve_metrics(parts, settings, settings.metrics_listen)
            cleanup.callback(metrics_server.close)
        extender = await _start_extender(settings, parts, rpc_server, log, cleanup)
        if parts.connection is not None:
            await cleanup.enter_async_context(parts.connection)
        stopping = listen_for_signals()
        await rpc_server.start()

        cleanup.push_async_callback(parts.service.stop)
        is_loaded = await _finishes_before(stopping, _load_cluster(settings, parts))
        if not is_loaded:
            await rpc_server.stop(0)
            return stopping
        collection_pause.close()
        await rpc_server.set_synced(synced=True)

        _log_serving(settings, parts, rpc_server, extender, log)
        await RunningServer(stopping, settings, parts, rpc_server, extender, log).run()
    log.info("stopped")
    return stopping


def _build_rpc_server(settings: Settings, parts: Parts, log: Log, cleanup: AsyncExitStack) -> RpcServer:
    service = parts.service
    certificates = None if settings.tls is None else Certificates(settings.tls, log)

    # With leader election, a standby forwards calls to the leader's address.
    forwarder = None
    if parts.candidacy is not None:
        forwarder = Forwarder(lambda: service.reader.replica.address, certificates, service.clock, log)
        cleanup.push_async_callback(forwarder.close)
        if certificates is not None:
            parts.candidacy.publish_tls_name(certificates.peer_trust().name)

    return build_server(
        settings.listen,
        service,
        parts.inspector,
        parts.metrics,
        deadlines=CallDeadlines(clock=service.clock),
        reflection_enabled=settings.reflection,
        tracer=parts.tracer,
        certificates=certificates,
        health_address=settings.health_listen,
        access=parts.access,
        forwarder=forwarder,
    )


def _serve_metrics(parts: Parts, settings: Settings, address: TcpAddress) -> Exposition:
    assert parts.registry is not None
    parts.metrics.create_all_series()
    ProcessCollector(registry=parts.registry)  # registers itself

    tls_files = None
    if settings.metrics_tls and settings.tls is not None:
        tls_files = Pair(settings.tls.certificate, settings.tls.key, settings.tls.client_ca)
    return serve_metrics(
        parts.registry, address.host, address.port, token_file=settings.metrics_token_file, tls=tls_files
    )


async def _start_extender(
    settings: Settings, parts: Parts, rpc_server: RpcServer, log: Log, cleanup: AsyncExitStack
) -> ExtenderParts | None:
    """Start the extender for kube-scheduler, or return None if it is off. It shares the limits on gRPC calls."""
    limits = CallLimits(rpc_server.middleware.admission, rpc_server.middleware.rate_limiter)
    extender = build_extender(settings, parts, limits, log)
    if extender is not None:
        cleanup.push_async_callback(extender.server.stop)
        await extender.server.start()
    return extender


async def _load_cluster(settings: Settings, parts: Parts) -> None:
    if parts.candidacy is not None:
        await parts.candidacy.read_lease_before_listing()

    # On a real cluster, do not wait for an optional resource whose list fails.
    await parts.service.start(needs_all=parts.connection is None)
    if settings.role == "scheduler":
        # Build the filters' indexes now, so that the first decision need not.
        await build_shared_indexes(parts.service.reader)

    if parts.kruntimes_watch is not None:
        await parts.kruntimes_watch.check()

    # With leader election, the replica derives the standing reservations later, when it becomes the leader.
    if parts.candidacy is None:
        await parts.service.derive_standing_reservations()


async def _finishes_before(stopping: asyncio.Event, work: Coroutine[Any, Any, None]) -> bool:
    """Run `work` and return True, or cancel it and return False if `stopping` is set first. Errors propagate."""
    working = asyncio.create_task(work)
    waiting = asyncio.create_task(stopping.wait())
    await asyncio.wait((working, waiting), return_when=asyncio.FIRST_COMPLETED)
    waiting.cancel()
    if working.done():
        working.result()
        return True
    await cancel_and_wait([working])
    return False


def _log_serving(
    settings: Settings, parts: Parts, rpc_server: RpcServer, extender: ExtenderParts | None, log: Log
) -> None:
    fields: dict[str, Any] = {"listen": [str(address) for address in rpc_server.addresses]}
    if extender is not None:
        fields["extender"] = str(extender.server.address)
    # With --show, the console prints the cluster's description, wrapped to its width.
    if not settings.show:
        fields["cluster"] = parts.origin
    log.info("serving", **fields)
