"""Runs a server inside another program, to test clients or to query manifests and dumps.

It is the same server as `berth-server serve --cluster FILE`, but it handles no signals, serves no metrics and logs only
problems. `embedded.kubernetes` serves a snapshot of a real cluster.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from berth_server.app.embedded.cluster import EmbeddedCluster
from berth_server.app.embedded.dumps import is_dump, read_profiles, restored_parts
from berth_server.app.embedded.log import StdlibLog
from berth_server.app.wiring import Cluster, Parts, StartError, build_parts, groups_of, kinds_of
from berth_server.config.addresses import UnixAddress
from berth_server.config.file import Config
from berth_server.config.settings import KUBERNETES, Settings
from berth_server.driver.loop import Driver
from berth_server.framework.kinds import Kinds
from berth_server.kube.memory.documents import ManifestError
from berth_server.kube.memory.manifests import load_cluster
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.scheme import Scheme
from berth_server.rpc.deadlines import Deadlines
from berth_server.rpc.server import RpcServer, build_server


@asynccontextmanager
async def serving(cluster: str, *more: str, driver: bool = False, config: str = "") -> AsyncIterator[EmbeddedCluster]:
    """Serve a cluster from files (a path, or `-` for standard input, and `more`) until the block ends.

    With `driver`, the scheduling loop runs too: every Pod and Run that fits is placed before the block starts, and
    scheduling continues inside the block. `config` is a server configuration file, whose profiles are used. Raises
    StartError if the files cannot be read.
    """
    parts = _merged(cluster, more, config_of(config)) if more else _build(cluster, config, driver=driver)
    tasks: list[asyncio.Task[None]] = []
    placing = Driver(parts.service, StdlibLog()) if driver else None
    driving = None
    try:
        async with listening(parts, grace=0.0 if driver else 1.0) as server:
            tasks += [asyncio.create_task(begin(), name=name) for name, begin in parts.background.items()]
            served = EmbeddedCluster(str(server.addresses[0]), parts.service, driver=driver)
            if placing is not None:
                driving = asyncio.create_task(placing.run(), name="driver")
                await served.until_idle()
            await server.set_synced(synced=True)
            yield served
    finally:
        if placing is not None and driving is not None:
            driving.cancel()
            await placing.settle()
        await parts.service.drain()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await parts.service.stop()


@asynccontextmanager
async def listening(parts: Parts, *, grace: float = 0.0) -> AsyncIterator[RpcServer]:
    """Start the service and serve it on a private socket until the block ends. The caller stops the service.

    `grace` is the time in seconds that clients get to disconnect; a gRPC client logs a line if it is cut off.
    """
    with TemporaryDirectory(prefix="berth-") as folder:
        server = build_server(
            [UnixAddress(Path(folder) / "s")],
            parts.service,
            parts.inspector,
            parts.metrics,
            deadlines=Deadlines(clock=parts.service.clock),
            audit=StdlibLog(),
        )
        await server.start()
        try:
            await parts.service.start()
            yield server
        finally:
            await server.stop(grace)


def config_of(path: str) -> Config:
    """Return the default configuration, with the profiles of the file at `path`, if any. Raises StartError."""
    return Config(read_profiles(path)) if path else Config()


def _build(cluster: str, config: str, *, driver: bool) -> Parts:
    if cluster == KUBERNETES:
        raise StartError("an embedded server cannot use a live cluster: pass a file, a folder, or -")
    if is_dump(cluster):
        if driver:
            raise StartError(f"{cluster}: a dump is read-only; serve it without a driver")
        return restored_parts(cluster, StdlibLog(), config)
    try:
        return build_parts(Settings(cluster=cluster, metrics_listen=None, driver="off"), config_of(config), StdlibLog())
    except ManifestError as error:
        raise StartError(str(error)) from None


def _merged(cluster: str, more: tuple[str, ...], config: Config) -> Parts:
    for source in (cluster, *more):
        if source == KUBERNETES or is_dump(source):
            raise StartError(f"{source}: only manifests can be merged; give --cluster once")
    settings = Settings(cluster=cluster, metrics_listen=None, driver="off")
    kinds = Kinds(kinds_of(settings, config), groups_of(settings, config))
    scheme = Scheme(kinds.followed, kinds.decoder)
    try:
        loaded = load_cluster(cluster, scheme, *more)
    except ManifestError as error:
        raise StartError(str(error)) from None
    store = EmbeddedStore(scheme)
    store.load(loaded.objects)
    return build_parts(settings, config, StdlibLog(), cluster=Cluster(store, ", ".join((cluster, *more)), loaded.as_of))
