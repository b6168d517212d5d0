"""Serves the pages on loopback. It is a client of a Berth server, and makes only calls that change nothing.

Every request passes `guard.Guard`. `_respond` then calls the `show` function of a module in `pages`, and renders the
result. A page of a live cluster tells its script when to ask again.
"""

import asyncio
import signal
import socket
import webbrowser
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from threading import Thread
from typing import Final

import click
from aiohttp import web

from berth.cli.failures import CliError, ServerError, failure_of
from berth.cli.session import Session
from berth.client import Client
from berth.embedded import EmbeddedError
from berth.errors import BerthError
from berth.ui.guard import START, Guard, add_headers
from berth.ui.pages import cluster, decisions, groups, item, waiting, what_if
from berth.ui.pages.page import Page, Query
from berth.ui.rendering import STATIC, render, stylesheet
from berth.ui.source import MIN_SECONDS, Source
from berth.v1.inspection_service_pb2 import GetServerInfoResponse

DEFAULT_PORT: Final = 8642
REFRESH: Final = "X-Berth-Refresh"
"""Marks a refresh by the page's script. An error page then has status 200, which keeps the browser's console clean."""
_LOOPBACK: Final = "127.0.0.1"
_NAMED: Final = "/{namespace:[^/]+}/{name:[^/]+}"
# The HTTP status for each error code. Any other error gets 503.
_STATUSES: Final = {
    "NOT_FOUND": 404,
    "UNKNOWN_ITEM": 404,
    "INVALID_ARGUMENT": 400,
    "PERMISSION_DENIED": 403,
    "NOT_RELOADED": 502,
}
_TITLES: Final = {
    404: "Not found",
    400: "Invalid request",
    403: "Permission denied",
    502: "Cannot reload",
    503: "No answer from Berth",
}
_SECTIONS: Final = {
    "cluster": "Cluster",
    "waiting": "Waiting",
    "groups": "Groups",
    "what-if": "What if",
    "decisions": "Decisions",
}
_Show = Callable[[Source, Query], Awaitable[Page]]


def run(session: Session, *, namespace: str, port: int | None, browser: bool) -> None:
    """Serve until Ctrl-C or SIGTERM. Raises CliError."""
    # With `--cluster kubernetes`, the warnings about what cannot be listed go to the pages instead of the terminal.
    warnings: list[str] = []
    if session.kubernetes is not None:
        session = replace(session, kubernetes=replace(session.kubernetes, warn=warnings.append))

    async def serve(client: Client) -> None:
        source = Source(session, client, namespace=namespace, warnings=warnings)
        await source.info()  # fail now if the server does not answer
        stop = asyncio.Event()
        with suppress(NotImplementedError):  # Windows
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
        runner, address = await start(source, listener)
        try:
            click.echo(address)
            click.echo("Open this URL in a browser. It contains a secret token. Press Ctrl-C to stop.", err=True)
            if browser:
                Thread(target=webbrowser.open, args=(address,), daemon=True).start()
            await stop.wait()
        finally:
            await runner.cleanup()

    with listen(port) as listener:
        session.follow(serve)


def listen(port: int | None) -> socket.socket:
    """Listen on loopback. Without a `port`, prefer the default one, so that links stay valid. Raises CliError."""
    try:
        return socket.create_server((_LOOPBACK, DEFAULT_PORT if port is None else port))
    except OSError as error:
        if port is None:
            return listen(0)  # any free port
        raise CliError(f"cannot listen on port {port}: {error.strerror}; choose another with --port") from None


async def start(source: Source, listener: socket.socket) -> tuple[web.AppRunner, str]:
    """Start to serve. Return the runner, which the caller cleans up, and the URL with the token."""
    port = listener.getsockname()[1]
    guard = Guard(port)
    # The form is URL-encoded, which can triple the size of its manifest.
    app = web.Application(middlewares=[guard.check], client_max_size=4 * what_if.MAX_MANIFEST_BYTES)
    app.on_response_prepare.append(add_headers)
    app.router.add_get("/static/berth.css", partial(_static, stylesheet(), "text/css"))
    for name, kind in (("berth.js", "text/javascript"), ("berth.svg", "image/svg+xml")):
        app.router.add_get(f"/static/{name}", partial(_static, (STATIC / name).read_text(encoding="utf-8"), kind))
    # Each route has its path, the section whose tab is highlighted, and the function that builds the page.
    routes: list[tuple[str, str, _Show]] = [
        ("/", "cluster", cluster.show),
        ("/waiting", "waiting", waiting.show),
        ("/{kind:pods|runs}" + _NAMED, "waiting", item.show),
        ("/groups", "groups", groups.show_all),
        ("/{kind:podgroups|compositepodgroups}" + _NAMED, "groups", groups.show),
        ("/what-if", "what-if", what_if.show),
        ("/decisions", "decisions", decisions.Decisions().show),
        ("/{path:.*}", "", _not_found),
    ]
    app.on_cleanup.append(lambda _: source.close())
    app.router.add_get(START, partial(_open_first_page, source))
    app.router.add_post("/reload", partial(_reload, source))
    app.router.add_post("/what-if", partial(_submit, source))
    for path, section, show in routes:
        app.router.add_get(path, partial(_respond, source, section, show))
    # Browsers do not compress forms, and older releases of aiohttp inflate a body before they measure it.
    runner = web.AppRunner(
        app, access_log=None, shutdown_timeout=1.0, max_line_size=2 * what_if.MAX_LINK_BYTES, auto_decompress=False
    )
    await runner.setup()
    await web.SockSite(runner, listener).start()
    return runner, f"http://{_LOOPBACK}:{port}/?token={guard.token}"


async def _static(text: str, content_type: str, _request: web.Request) -> web.Response:
    return web.Response(text=text, content_type=content_type)


async def _not_found(_source: Source, _query: Query) -> Page:
    raise ServerError("NOT_FOUND", "There is no page at this address.")


async def _open_first_page(source: Source, _request: web.Request) -> web.Response:
    """Redirect to the waiting page if anything waits, or else to the map, which also reports any error."""
    with suppress(BerthError):
        answer = (await waiting.read(source, source.namespace)).value.answer
        if answer.pending or answer.stalled:  # `stalled` has the workloads that lack Pods, and Pods that await a resize
            raise web.HTTPSeeOther("/waiting")
    raise web.HTTPSeeOther("/")


async def _reload(source: Source, request: web.Request) -> web.Response:
    """Read a snapshot again, and return to the page that had the button."""
    try:
        if source.can_reload:
            await source.reload()
    except (EmbeddedError, BerthError, ValueError) as error:
        return await _respond(source, "", partial(_not_reloaded, error), request)
    origin = str(request.url.origin())
    referrer = request.headers.get("Referer", "")
    # After a failed reload, the button is on the error page at /reload, which a browser cannot GET.
    can_return = referrer.startswith(f"{origin}/") and referrer != str(request.url)
    raise web.HTTPSeeOther(referrer if can_return else "/")


async def _not_reloaded(error: Exception, _source: Source, _query: Query) -> Page:
    raise ServerError("NOT_RELOADED", f"{error}\nThe other pages still show the earlier snapshot.")


async def _submit(source: Source, request: web.Request) -> web.Response:
    """Redirect the form to a link that can be shared. A manifest that is too long for a link is answered directly."""
    try:
        form = {name: value for name, value in (await request.post()).items() if isinstance(value, str)}
    except web.HTTPRequestEntityTooLarge as error:
        error.text = what_if.TOO_LARGE
        raise
    if link := what_if.link(form):
        raise web.HTTPSeeOther(link)
    return await _respond(source, "what-if", lambda source, _: what_if.show(source, form), request)


async def _respond(source: Source, section: str, show: _Show, request: web.Request) -> web.Response:
    """Render the page that `show` builds, or an error page. `section` is the tab to highlight."""
    query = {"namespace": source.namespace, **request.query, **request.match_info}
    status = 200
    refresh_after = MIN_SECONDS
    info = None
    try:
        info = await source.info()
        page = await show(source, query)
    except (BerthError, ServerError) as error:
        code = error.code.name if isinstance(error, BerthError) else error.reason
        status = _STATUSES.get(code, 503)
        if code in ("DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED"):  # the server is busy, perhaps with this call
            refresh_after = source.pause_after(source.session.timeout)
        server = source.session.settings.server
        embedded = not source.is_live
        message = (failure_of(error, server, embedded=embedded) if isinstance(error, BerthError) else error).message
        if code == "UNAVAILABLE" and not error.reason:  # gRPC's own text is long, and the flags are of no use here
            message = f"The connection to {server} failed. This page updates when the server answers again."
        page = Page("error.html", _TITLES[status], {"message": message, "status": status})
    age = 0.0
    if page.reading is not None:  # cached data, which was read `at` one time and is reused `until` another
        age = source.clock() - page.reading.at
        refresh_after = max(page.reading.until - source.clock(), 0.1)
    if not source.is_live:  # files and `--cluster kubernetes` are snapshots
        age = source.clock() - source.read_at
    refreshes = source.is_live and (page.reading is not None or status != 200)
    frame = {"title": page.title, "section": section, "source": source, "query": query, "path": request.path}
    html = render(
        page.template,
        **frame,
        tabs=_tabs(source, info, section),
        wait=refresh_after if refreshes else None,
        age=age,
        **page.values,
    )
    body = html.encode(errors="replace")
    return web.Response(
        body=body, content_type="text/html", charset="utf-8", status=200 if REFRESH in request.headers else status
    )


def _tabs(source: Source, info: GetServerInfoResponse | None, section: str) -> dict[str, str]:
    """Return the title of each section that is open, or that has something to show."""
    has_groups = info is not None and _has_groups(info)
    is_empty = {"groups": not has_groups, "decisions": not source.is_live}
    return {key: title for key, title in _SECTIONS.items() if key == section or not is_empty.get(key)}


def _has_groups(info: GetServerInfoResponse) -> bool:
    """Whether the cluster has any group.

    The count includes gangs that a label declares. An older server has no count, so its watched PodGroups decide.
    """
    return bool(info.counts.get("groups")) or any(view.objects for view in info.views if view.kind.endswith("PodGroup"))
