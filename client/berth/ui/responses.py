"""Turns a page into an HTTP response: builds the page or an error page, and renders it in the common frame.

The frame has a tab for each section, such as Cluster and Waiting, and shows how old the data is. On a live cluster, the
frame also tells the page's script when to ask again.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from aiohttp import web

from berth.cli.failures import ServerError, failure_of, is_leader_unreachable
from berth.errors import BerthError
from berth.ui.pages.page import Page, Query
from berth.ui.rendering import object_url, relative_to, render
from berth.ui.source import MIN_SECONDS, Source
from berth.v1.inspection_service_pb2 import GetServerInfoResponse

ShowPage = Callable[[Source, Query], Awaitable[Page]]

REFRESH: Final = "X-Berth-Refresh"
"""Marks a refresh by the page's script. An error page then has status 200, which keeps the browser's console clean."""
_STATUS_BY_ERROR_CODE: Final = {
    "NOT_FOUND": 404,
    "UNKNOWN_ITEM": 404,
    "INVALID_ARGUMENT": 400,
    "PERMISSION_DENIED": 403,
    "NOT_RELOADED": 502,
}
_STATUS_OF_OTHER_ERRORS: Final = 503
_TITLE_BY_STATUS: Final = {
    404: "Not found",
    400: "Invalid request",
    403: "Permission denied",
    502: "Cannot reload",
    503: "No answer from Berth",
}
_TITLE_BY_SECTION: Final = {
    "cluster": "Cluster",
    "runs": "Runs",
    "waiting": "Waiting",
    "reservations": "Reservations",
    "groups": "Groups",
    "what-if": "What if",
    "decisions": "Decisions",
}


async def respond_with_page(source: Source, section: str, show: ShowPage, request: web.Request) -> web.Response:
    """Render the page that `show` builds, or an error page. `section` is the tab to highlight."""
    # A pasted name often has a space at its end.
    filters = {"namespace": source.namespace} | {name: value.strip() for name, value in request.query.items()}
    # Links keep the namespace that the user has chosen, and the page of an object keeps the tab that led to it.
    scope = None if filters["namespace"] == source.namespace else filters["namespace"]
    if filters.get("tab") in _TITLE_BY_SECTION:
        section = filters["tab"]
    query = filters | request.match_info  # the path of an object has the object's own namespace
    if scope is not None:
        query["scope"] = scope  # for a page that redirects

    info = None
    refresh_after: float | None
    try:
        info = await source.info()
        page = await show(source, query)
    except (BerthError, ServerError) as error:
        status = _STATUS_BY_ERROR_CODE.get(_code_of(error), _STATUS_OF_OTHER_ERRORS)
        page = Page("error.html", _TITLE_BY_STATUS[status], {"message": _message_of(error, source), "status": status})
        refresh_after = _seconds_until_retry(error, source)
    else:
        status = 200
        refresh_after = _seconds_until_expiry(page, source)

    _, _secret_path, below_secret_path = request.rel_url.raw_path_qs.split("/", 2)
    root = "./" + "../" * (request.rel_url.raw_path.count("/") - 2)
    html = render(
        page.template,
        root,
        address=f"/{below_secret_path}",
        title=page.title,
        section=section,
        source=source,
        query=query,
        scope=scope,
        object_url=relative_to(root, partial(object_url, tab=section, scope=scope)),
        tabs=_visible_tabs(source, info, section),
        wait=refresh_after if source.is_live else None,  # a snapshot never changes
        age=_age_of_data(page, source),
        **page.values,
    )
    return web.Response(
        body=html.encode(errors="replace"),
        content_type="text/html",
        charset="utf-8",
        status=200 if REFRESH in request.headers else status,
    )


def _code_of(error: BerthError | ServerError) -> str:
    return error.code.name if isinstance(error, BerthError) else error.reason


def _message_of(error: BerthError | ServerError, source: Source) -> str:
    server = source.session.settings.server
    if _code_of(error) == "UNAVAILABLE" and not error.reason:
        # gRPC's own text is long, and the CLI's advice about flags is of no use in a browser.
        if isinstance(error, BerthError) and is_leader_unreachable(error):
            leader = error.metadata["leader_address"]
            return f"{server} is a standby, and its leader {leader} does not answer. This page keeps trying."
        return f"The connection to {server} failed. This page updates when the server answers again."
    if isinstance(error, BerthError):
        return failure_of(error, server, embedded=not source.is_live).message
    return error.message


def _seconds_until_retry(error: BerthError | ServerError, source: Source) -> float:
    if _code_of(error) in ("DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED"):
        # The server is busy, perhaps with this very call. Pause as after a read that took the whole timeout.
        return source.pause_after(source.session.timeout)
    return MIN_SECONDS


def _seconds_until_expiry(page: Page, source: Source) -> float | None:
    """Return when the page's cached data expires, or None if the page has no such data and needs no refresh."""
    if page.reading is None:
        return None
    return max(page.reading.expires_at - source.clock(), 0.1)


def _age_of_data(page: Page, source: Source) -> float:
    """Return how many seconds ago the page's data was read."""
    if not source.is_live:  # files and `--cluster kubernetes` are snapshots
        return source.clock() - source.snapshot_read_at
    if page.reading is None:
        return 0.0
    return source.clock() - page.reading.ended_at


def _visible_tabs(source: Source, info: GetServerInfoResponse | None, open_section: str) -> dict[str, str]:
    """Return the title of each section that is open, or that has something to show."""
    hidden_sections = set()
    if info is None or not info.counts.get("groups"):
        hidden_sections.add("groups")
    if info is None or not _has_runs(info):
        hidden_sections.add("runs")
    if not source.is_live:
        hidden_sections.update(("reservations", "decisions"))
    hidden_sections.discard(open_section)
    return {section: title for section, title in _TITLE_BY_SECTION.items() if section not in hidden_sections}


def _has_runs(info: GetServerInfoResponse) -> bool:
    """Whether the cluster has Runs, or the server watches nothing else."""
    return bool(info.counts.get("runs")) or "pods" not in info.counts
