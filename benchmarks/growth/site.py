"""A served cluster, with what the rows need to prepare a call and to time it."""

import gc
import io
import subprocess
import sys
import time
import urllib.request
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final
from unittest.mock import patch

import berth
from benchmarks.growth import world
from berth.cli import main
from berth.testing import Cluster
from berth.v1 import resources_pb2 as pb
from berth.v1.placement_service_pb2 import Renewal

HOLD_SECONDS: Final = 120
_PATIENCE_SECONDS: Final = 900
_EXIT_CODES_OF_ANSWERS: Final = (None, 0, 3)


class Site:
    """A row prepares what it needs, and then returns the result of one of the `time` methods."""

    def __init__(self, cluster: Cluster, undriven: Cluster, folder: Path) -> None:
        self.cluster = cluster
        self.undriven = undriven
        """The same objects without the built-in driver, which leaves nothing to pop."""
        self.client = cluster.client
        self.folder = folder
        self._held: list[str] = []
        self._runs = iter(range(world.FREE_RUNS))
        self._gangs = iter(range(world.FREE_GANGS))

    def free_run(self) -> str:
        """Return the name of a Run that fits, and that no row has used."""
        return f"free-{next(self._runs)}"

    def free_item(self) -> pb.Item:
        """Return such a Run with its UID."""
        return self._item(self.free_run())

    def free_gang(self) -> str:
        """Return the name of a gang that fits, and that no row has used."""
        return f"gang-{next(self._gangs)}"

    def reservation(self, name: str = "") -> pb.Reservation:
        """Reserve a place for the named Run, or for a free one."""
        return self.client.reserve(self._item(name or self.free_run()), "free-0", hold=HOLD_SECONDS).reservation

    def hold(self, count: int) -> None:
        """Make the reservations that are part of the cluster's size."""
        self._held = [self.reservation(f"held-{number}").id for number in range(count)]

    def renew(self) -> None:
        """Keep these reservations for another `HOLD_SECONDS`."""
        renewal = Renewal(reservation_ids=self._held, hold={"seconds": HOLD_SECONDS})
        assert not self.client.renew_reservations([renewal]).failures

    def _item(self, name: str) -> pb.Item:
        return berth.ref(self.cluster.get({"kind": "Run", "metadata": {"name": name}}))

    def time(self, call: Callable[..., object], *args: object, **options: object) -> float:
        """Return the CPU seconds of a call, for the server and the client together."""
        gc.disable()  # a collection costs what the whole process holds, and hits a random row
        try:
            began = time.process_time()
            call(*args, **options)
            return time.process_time() - began
        finally:
            gc.enable()

    def time_rows(self, rows: Callable[..., AsyncIterator[Any]], **query: object) -> float:
        """Time a function of `berth.listing`, to its last page."""

        async def read_all(client: berth.Client) -> None:
            async for _ in rows(client, **query):
                pass

        return self.time(self.client.ask, read_all)

    def time_command(self, line: str, *, has_server: bool = True) -> float:
        """Time `berth` with these arguments, without the start of Python."""
        connection = ["--server", self.cluster.target, "--timeout", f"{_PATIENCE_SECONDS}s"] if has_server else []
        return self.time(_run_command, [*line.split(), *connection])

    def time_first_page(self) -> float:
        """Time what the first page of `berth ui` costs the server. The page is built in another process."""
        command = [Path(sys.executable).with_name("berth"), "ui", "--no-browser", "--server", self.cluster.target]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:  # noqa: S603
            try:
                assert process.stdout is not None
                browser = urllib.request.build_opener(
                    urllib.request.HTTPCookieProcessor, urllib.request.ProxyHandler({})
                )
                return self.time(browser.open, process.stdout.readline().strip())
            finally:
                process.terminate()


@contextmanager
def served(sizes: world.Sizes) -> Iterator[Site]:
    """Serve a cluster with the driver on, and yield once the driver has tried everything."""
    config = {"kinds": {"run": {"shareBy": "team"}}}
    with TemporaryDirectory() as name, berth.deadline(_PATIENCE_SECONDS):
        folder = Path(name)
        path = world.write(sizes, folder)
        with Cluster(path, driver=True, config=config) as cluster, Cluster(path, config=config) as undriven:
            site = Site(cluster, undriven, folder)
            while next(iter(site.client.watch_queue_stats())).items["active"]:
                time.sleep(1)
            site.hold(sizes.held)
            yield site


def _run_command(arguments: list[str]) -> None:
    printed = io.StringIO()
    try:
        with patch.object(sys, "argv", ["berth", *arguments]), redirect_stdout(printed), redirect_stderr(printed):
            main()
    except SystemExit as end:
        if end.code not in _EXIT_CODES_OF_ANSWERS:
            raise RuntimeError(f"berth {' '.join(arguments)} has failed: {printed.getvalue()}") from None
