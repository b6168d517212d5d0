"""Serves the pages in the test's own process."""

import re
from contextlib import AsyncExitStack
from dataclasses import dataclass
from html import unescape

import aiohttp
import pytest
from yarl import URL

from berth.cli.connection.session import Session
from berth.cli.connection.settings import Settings
from berth.offline import OfflineClient
from berth.ui import server
from berth.ui.source import Source
from testkit.paths import QUICKSTART


@dataclass
class Site:
    """`http` is logged in. `url` is the printed one, and `pages` is the origin with the secret path."""

    source: Source
    url: URL
    http: aiohttp.ClientSession
    pages: str

    async def html(self, path, status=200, form=None):
        base = self.url.origin() if path.startswith("/static/") else self.pages
        address = URL(f"{base}{path.removeprefix('.')}", encoded=True)  # a link of a first-level page starts with ./
        async with self.http.request("POST" if form else "GET", address, data=form) as response:
            assert response.status == status
            return await response.text()

    async def text(self, path, status=200, form=None):
        """Return the words of the page."""
        return " ".join(unescape(re.sub(r"<[^>]*>", " ", await self.html(path, status, form))).split())


@pytest.fixture
async def serve():
    async with AsyncExitStack() as stack:

        async def start(cluster=QUICKSTART):
            client = await stack.enter_async_context(OfflineClient(cluster, deadline=60))
            source = Source(Session(Settings(), 60, str(cluster)), client)
            runner, url = await server.start(source, stack.enter_context(server.listen(0)))
            stack.push_async_callback(runner.cleanup)
            http = await stack.enter_async_context(aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)))
            async with http.get(url, allow_redirects=False) as response:
                return Site(source, URL(url), http, response.headers["Location"].removesuffix("/start"))

        yield start
