"""What `berth ui` sends to a browser, and what an open page costs the server, with 5,000 Nodes and 100,000 Pods.

The server and `berth ui` are processes. A page is kept open as its script does it: wait as told, then fetch it again.
"""

import json
import re
import time
from collections.abc import Iterator
from http.cookiejar import CookieJar
from pathlib import Path
from typing import Final
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

from benchmarks.measure import Figure
from benchmarks.node_worlds import HOST, node, pod
from testkit.e2e.process import ANY_PORT, process, short_directory
from testkit.e2e.usage import usage_of
from testkit.ui.browser import ui

NODES, RUNNING, PENDING = 5_000, 95_000, 5_000
OPEN_SECONDS: Final = 60.0
LABEL_SECONDS: Final = 600.0
"""How often the map reads the labels of Nodes. That cost is spread over this time."""


def web_page() -> Iterator[Figure]:
    """Yield all figures of this module."""
    with short_directory() as folder:
        flags = ("--cluster", str(_write(folder)), "--listen", ANY_PORT, "--metrics-listen", "off", "--driver", "off")
        with process(*flags) as server:
            address = server.until("serving", deadline=1800)["listen"][0]
            with ui("ui", "--server", address, "--timeout", "5m") as served:
                yield from _measure(served.url, served.origin, server.popen.pid)


def _measure(url: str, origin: str, server: int) -> Iterator[Figure]:
    browser = build_opener(ProxyHandler({}), HTTPCookieProcessor(CookieJar()))

    def get(address: str) -> str:
        with browser.open(address) as response:
            return str(response.read().decode())

    before = usage_of(server).cpu_seconds
    get(url)
    first = usage_of(server).cpu_seconds - before
    yield Figure("web page: first map, server CPU", first, f"{first:.2f} s")
    cause = re.findall(r'href="(/waiting\?cause=\w+)"', get(f"{origin}/waiting"))[-1]
    for name, paths in (("map", ("/", "/?by=(nothing)", f"/?by={HOST}")), ("waiting list", ("/waiting", cause))):
        size = max(len(get(origin + path).encode()) for path in paths)
        yield Figure(f"web page: {name}, largest response", size, f"{size / 1e3:,.0f} kB")
    for name, path, rare in (("map", "/", first / LABEL_SECONDS), ("waiting list", "/waiting", 0.0)):
        time.sleep(_wait(get(origin + path)))
        before, began, refreshes = usage_of(server).cpu_seconds, time.monotonic(), 0
        while time.monotonic() - began < OPEN_SECONDS:
            time.sleep(_wait(get(origin + path)))
            refreshes += 1
        cpu = usage_of(server).cpu_seconds - before
        share = cpu / (time.monotonic() - began) + rare
        yield Figure(f"web page: {name}, server CPU of a refresh", cpu / refreshes, f"{cpu / refreshes:.2f} s")
        yield Figure(f"web page: open {name}, share of a server core", share, f"{share:.1%}")


def _wait(page: str) -> float:
    (seconds,) = re.findall(r'data-wait="([0-9.]+)"', page)
    return float(seconds) + 0.1


def _write(folder: Path) -> Path:
    """Write 250 racks of 20 Nodes with long names. The Pending Pods have 50 causes."""

    def name(number: int) -> str:
        return f"ip-10-0-{number // 250}-{number % 250}.eu-central-1.compute.internal"

    def objects() -> Iterator[dict[str, object]]:
        for number in range(NODES):
            made = node(number)
            made["metadata"]["name"] = made["metadata"]["labels"][HOST] = name(number)
            made["metadata"]["labels"]["example.com/rack"] = f"rack-{number // 20:03}"
            yield made
        for number in range(RUNNING + PENDING):
            where = {"on": name(number % NODES)} if number < RUNNING else {}
            if number >= RUNNING and number % 2:
                where = {"nodeSelector": {"pool": f"pool-{number % 98}"}}
            made = pod(f"app-{number % 1500}-{number:06}", app=number % 1500, **where)
            del made["metadata"]["managedFields"], made["spec"]["containers"][0]["env"]
            yield made | {"status": {"phase": made["status"]["phase"]}}

    path = folder / "cluster.json"
    with path.open("w", encoding="utf-8") as file:
        file.writelines(f"{json.dumps(each)}\n" for each in objects())
    return path
