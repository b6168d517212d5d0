"""`berth-server drive`: runs the driver (the scheduling loop) against a remote server, without cluster access."""

import asyncio
import secrets
import sys
from contextlib import suppress
from typing import Final

import grpc
import structlog
import uvloop

import berth
from berth_server.api.errors import PlacementError
from berth_server.app.stopping import listen_for_signals
from berth_server.config.drive import DriveSettings
from berth_server.driver.loop import Driver
from berth_server.objects.clock import SystemClock
from berth_server.observability.logging import Log, configure_logging
from berth_server.rpc.remote import RemotePlacing

SETTLE_SECONDS: Final = 25.0
"""How long shutdown waits for pending binds. It is shorter than a Pod's default termination grace period of 30 s."""


def drive(settings: DriveSettings) -> None:
    """Run until SIGINT or SIGTERM, then finish the pending binds. Exits with 1 if the server refuses the driver."""
    configure_logging(settings.log_format)
    if not uvloop.run(_drive(settings, structlog.get_logger())):
        sys.exit(1)


async def _drive(settings: DriveSettings, log: Log) -> bool:
    stopping = listen_for_signals()
    async with berth.StreamClient(settings.target, credentials=_credentials(settings)) as client:
        placing = RemotePlacing(client, SystemClock(), log, lease=settings.lease)
        # A random owner name keeps our reservations apart from those of other drivers with the same credentials.
        driver = Driver(placing, log, owner=f"driver-{secrets.token_hex(4)}", pipelined=True)
        log.info("driving", target=settings.target)
        driving = asyncio.create_task(driver.run(), name="driver")
        waiting = asyncio.create_task(stopping.wait(), name="stopping")
        await asyncio.wait((driving, waiting), return_when=asyncio.FIRST_COMPLETED)
        waiting.cancel()
        driving.cancel()
        try:
            with suppress(asyncio.CancelledError):
                await driving
        except PlacementError as error:
            log.error("the server refuses this driver", reason=error.reason.value, message=error.message)  # noqa: TRY400
            return False
        with suppress(TimeoutError):
            async with asyncio.timeout(SETTLE_SECONDS):
                await driver.settle()
    log.info("stopped")
    return True


def _credentials(settings: DriveSettings) -> grpc.ChannelCredentials | None:
    if settings.tls_ca_file is None:
        return None
    own = (settings.tls_key_file, settings.tls_cert_file)
    key, certificate = (None if path is None else path.read_bytes() for path in own)
    channel = grpc.ssl_channel_credentials(settings.tls_ca_file.read_bytes(), key, certificate)
    return channel if settings.token_file is None else berth.with_token_file(channel, settings.token_file)
